"""Make the gRPC server of a store, with the services for health checks and reflection."""

from __future__ import annotations

from typing import Final, TypeAlias

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from kvql.protocol.keepalive import STORE_HEALTH
from kvql.v1 import kvql_pb2, kvql_pb2_grpc
from kvql_server.frontends.grpc import listening
from kvql_server.frontends.grpc.call_interceptor import Reception
from kvql_server.frontends.grpc.calls import Service
from kvql_server.system.settings import Settings

_NAME: Final = "kvql.v1.Kvql"

Server: TypeAlias = grpc.aio.Server
Health: TypeAlias = health.aio.HealthServicer


def grpc_server(settings: Settings, service: Service, host: str, port: int) -> tuple[Server, Health]:
    server = listening.listener(settings, host, port, [Reception(service)])
    kvql_pb2_grpc.add_KvqlServicer_to_server(service, server)
    healthy = Health()
    health_pb2_grpc.add_HealthServicer_to_server(healthy, server)
    if settings.reflection:
        from grpc_reflection.v1alpha import reflection

        names = (_NAME, health.SERVICE_NAME, reflection.SERVICE_NAME)
        assert kvql_pb2.DESCRIPTOR.services_by_name
        reflection.enable_server_reflection(names, server)
    return server, healthy


async def set_health(healthy: Health, *, serves: bool) -> None:
    states = health_pb2.HealthCheckResponse
    for name in ("", _NAME):
        await healthy.set(name, states.SERVING if serves else states.NOT_SERVING)


async def set_store_health(healthy: Health, *, is_cut_off: bool) -> None:
    states = health_pb2.HealthCheckResponse
    await healthy.set(STORE_HEALTH, states.NOT_SERVING if is_cut_off else states.SERVING)
