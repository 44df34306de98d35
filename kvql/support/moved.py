"""Import a module that has moved by its released name, which programs and their pickles may contain."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

NEW_NAMES: Final = {
    "kvql.aio_store": "kvql.mapping.aio_store",
    "kvql.blocks": "kvql.mapping.blocks",
    "kvql.client.aliases": "kvql.client.connection_sharing",
    "kvql.client.dict_values": "kvql.mapping.values",
    "kvql.client.doubts": "kvql.client.result_warnings",
    "kvql.client.messages": "kvql.client.result_matching",
    "kvql.client.shield": "kvql.hosts.signals",
    "kvql.client.texts": "kvql.client.parse_cache",
    "kvql.codec": "kvql.protocol.codec",
    "kvql.commands": "kvql.protocol.commands",
    "kvql.compiler.places": "kvql.compiler.error_positions",
    "kvql.dbapi_types": "kvql.client.dbapi_types",
    "kvql.dialects": "kvql.language.dialects",
    "kvql.extensions": "kvql.language.extensions",
    "kvql.files.kept": "kvql.files.reread_cache",
    "kvql.files.rehearsal": "kvql.files.import_dry_run",
    "kvql.files.splitting": "kvql.files.failed_batch_splitting",
    "kvql.full_names": "kvql.language.full_names",
    "kvql.functions": "kvql.language.functions",
    "kvql.grpc_threads": "kvql.protocol.grpc_threads",
    "kvql.handled": "kvql.protocol.fast_path_fields",
    "kvql.holes": "kvql.protocol.parameter_slots",
    "kvql.imports": "kvql.support.imports",
    "kvql.inputs": "kvql.protocol.inputs",
    "kvql.keepalive": "kvql.protocol.keepalive",
    "kvql.manual": "kvql.language.manual",
    "kvql.names": "kvql.language.names",
    "kvql.node_fields": "kvql.language.node_fields",
    "kvql.origin": "kvql.protocol.origin",
    "kvql.overrides": "kvql.mapping.overrides",
    "kvql.parser.columns": "kvql.parser.bulk_put_parser",
    "kvql.parser.explain": "kvql.parser.syntax_errors",
    "kvql.parser.loop": "kvql.parser.lalr_parser",
    "kvql.protocol.handled": "kvql.protocol.fast_path_fields",
    "kvql.protocol.holes": "kvql.protocol.parameter_slots",
    "kvql.recent": "kvql.support.recent",
    "kvql.redaction": "kvql.support.redaction",
    "kvql.repeating": "kvql.protocol.repeating",
    "kvql.stepping": "kvql.support.stepping",
    "kvql.subscripts": "kvql.ast.subscripts",
    "kvql.transport.following": "kvql.transport.replica_stream",
    "kvql.transport.session": "kvql.transport.request_batching",
    "kvql.tuning_settings": "kvql.language.tuning_settings",
    "kvql.visible": "kvql.support.visible",
}


class MovedModules:
    """A finder and loader for the end of ``sys.meta_path``, where Python asks only about modules without a file."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in NEW_NAMES:
            return None
        return ModuleSpec(name, self)  # type: ignore[arg-type]  # the base class of loaders is slow to import

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        """Replace the empty module, so that both names mean one module with the same classes."""
        sys.modules[module.__name__] = import_module(NEW_NAMES[module.__name__])
