LATER = """
    kvql._gen.functions kvql.values.enum_types kvql.values.spellings kvql_server.executor.batches
    kvql_server.executor.counters kvql_server.executor.groups kvql_server.executor.growth kvql_server.executor.modes
    kvql_server.executor.naming kvql_server.executor.prepared kvql_server.executor.sweeping
    kvql_server.executor.transactions kvql_server.executor.write_roads
    kvql_server.frontends.local.limits kvql_server.frontends.local.session kvql_server.frontends.local.write_turn
    kvql_server.frontends.shared.text kvql_server.request.inputs kvql_server.request.scheduler
    kvql_server.sql.describing.seen kvql_server.sql.expressions.file_times
    kvql_server.sql.expressions.library.file_times kvql_server.sql.expressions.library.patterns
    kvql_server.sql.expressions.postgres kvql_server.sql.expressions.postgres.assignments
    kvql_server.sql.expressions.postgres.conversions kvql_server.sql.expressions.postgres.operators
    kvql_server.sql.expressions.postgres.pinning kvql_server.sql.functions.aggregates
    kvql_server.sql.functions.encodings kvql_server.sql.functions.enums kvql_server.sql.functions.general
    kvql_server.sql.functions.hashes kvql_server.sql.functions.jsonpath kvql_server.sql.functions.numbers
    kvql_server.sql.functions.rows kvql_server.sql.functions.sequences kvql_server.sql.functions.session
    kvql_server.sql.functions.templates kvql_server.sql.functions.windows kvql_server.sql.history.texts.definitions
    kvql_server.sql.history.texts.printer kvql_server.sql.history.texts.writes kvql_server.sql.operators.bounds
    kvql_server.sql.operators.grouping_sets kvql_server.sql.operators.inputs kvql_server.sql.operators.spilling
    kvql_server.sql.operators.summary kvql_server.sql.planning.exact_values kvql_server.sql.planning.extremes
    kvql_server.sql.planning.literals kvql_server.sql.planning.narrowing kvql_server.sql.planning.records
    kvql_server.sql.planning.row_locks kvql_server.sql.planning.stars kvql_server.sql.reading.formulas
    kvql_server.sql.schemas kvql_server.statements.admin.access_lists kvql_server.statements.check_access
    kvql_server.statements.admin.describing kvql_server.statements.admin.indexes kvql_server.statements.admin.namespaces
    kvql_server.statements.admin.sample kvql_server.statements.admin.schemas.granting
    kvql_server.statements.admin.schemas.moving kvql_server.statements.admin.schemas.restoring
    kvql_server.statements.admin.table_locks
    kvql_server.statements.admin.tables kvql_server.statements.admin.tables.altering
    kvql_server.statements.admin.tables.columns kvql_server.statements.admin.tables.constraints
    kvql_server.statements.admin.tables.creating kvql_server.statements.admin.tables.dropping
    kvql_server.statements.admin.tables.formulas kvql_server.statements.admin.tables.likeness
    kvql_server.statements.admin.tables.schema kvql_server.statements.admin.tables.views
    kvql_server.statements.admin.truncating kvql_server.statements.admin.users kvql_server.statements.admin.vacuum
    kvql_server.statements.constraints.checking kvql_server.statements.constraints.modes
    kvql_server.statements.constraints.pages kvql_server.statements.constraints.rows
    kvql_server.statements.constraints.rules kvql_server.statements.constraints.screen
    kvql_server.statements.constraints.violations kvql_server.statements.lists kvql_server.statements.prepared.kept
    kvql_server.statements.prepared.sql kvql_server.statements.read.assertions kvql_server.statements.read.described
    kvql_server.statements.read.watch kvql_server.statements.timeline.statement kvql_server.statements.undoing.statement
    kvql_server.statements.write.arbiters kvql_server.statements.write.conflict_queries
    kvql_server.statements.write.in_with kvql_server.statements.write.members kvql_server.statements.write.merge
    kvql_server.statements.write.old_values kvql_server.statements.write.restore kvql_server.statements.write.run_parts
    kvql_server.statements.write.sequences kvql_server.statements.write.update_delete kvql_server.system.config
    kvql_server.system.gateway_reports kvql_server.system.temporary kvql_server.transaction.bulk_writes
    kvql_server.transaction.checks kvql_server.transaction.own_index kvql_server.transaction.partial_scans
    kvql_server.transaction.spilled kvql_server.transaction.spilled_index kvql_server.transaction.spilled_reading
    tempfile
"""
"""The modules that ``kvql.imports.load_all`` loads."""
