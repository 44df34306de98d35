"""Serve PostgreSQL clients, using version 3.0 of its protocol (``docs/guides/postgres.md``).

``server`` accepts a client, and ``connection`` logs it in and transfers its bytes. Start reading at ``dialogue``, which
answers the client's messages. It creates ``prepared`` statements and ``portals``, and leaves SET, cursors and the like
to ``commands``. ``session`` holds the transaction and calls the executor. Repeated statements take the
``statement_fast_path``, and ``auto_parameterization`` prepares simple queries that only differ in their literals.
``wire``, ``values``, ``rows`` and ``copy_formats`` do no I/O.

These are the steps of ``INSERT INTO orders VALUES ($1, $2)``:

1. ``frontends.postgres.wire`` reads the messages, without I/O, and ``dialogue`` answers them. The one parser reads the
   text, with the flag for PostgreSQL's rules. It chooses a dialect; ``kvql.language.dialects`` names each difference
   that it makes (ADR 45).
2. ``sql.type_inference`` finds the types of parameters and columns without running the statement. For documents, it
   uses the values seen. A simple query takes its columns from the plan that runs it.
3. ``postgres.session`` holds the transaction up to the next Sync, and calls the executor.
4. ``sql.expressions.library.assigning`` converts each value for its column, by its type and the session's zone.
   ``statements.write.pair_validation`` applies the rules that need only this row, such as CHECK, and its key follows
   from the primary key.
5. At the end of the statement, ``statements.constraints`` checks unique and foreign keys, and cascades. Its look-ups
   leave guards, so one of two racing commits fails. Steps 4 and 5 are the same for every protocol.
6. ``transaction.statement_writes`` has recorded the effect of each write. ``executor.change_counts`` counts them by
   table, within the user's rights. Prepared functions and runs that cannot cascade report their own number instead.

COPY converts its cells while they arrive, a column at a time, to the texts that rows store
(``copy_columns``). Its INSERT then begins at the checks of step 4. A piece with a wrong cell becomes an
ordinary INSERT, which reports the error.

``explain_formats`` turns the stages of EXPLAIN into PostgreSQL's tree of nodes, for the formats JSON, XML and YAML.
"""
