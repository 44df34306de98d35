"""The protobuf messages (``kvql_pb2``) and gRPC stubs (``kvql_pb2_grpc``) of KVQL's protocol.

``make proto`` generates these modules from ``proto/kvql/v1/kvql.proto``, so read and edit that file instead. The code
that works with the messages is in ``kvql.protocol``.
"""
