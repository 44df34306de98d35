"""Define all settings of the server, with their defaults."""

from __future__ import annotations

from typing import Any, Literal

from msgspec import Struct

MONGODB = ("mongodb:", "mongodb+srv:")
MEBIBYTE = 1024 * 1024
_RELOADED = """
    conflict_retries_max expression_steps_max history_memory_bytes import_bytes_max isolation lanes_max lock_idle_s
    log_format log_level max_bytes metrics outcome_bytes_max query_bytes_max requests_in_flight_max rows_chunk_bytes
    savepoints_max script_timeout_s sessions_max sessions_per_user_max sessions_reserved shutdown_grace_s
    slow_statement_s spill_bytes statement_bytes_max statement_timeout_s transaction_bytes_max transaction_idle_s
    transaction_writes_max user_bytes_max watch_progress_s watches_max watches_per_session_max watches_per_user_max
"""
RELOADED = frozenset(_RELOADED.split())
"""The settings that SIGHUP changes in a running server. Read ``system.reloading`` before you add one."""
EMBEDDED = ("history", "keys")
"""The settings that an embedded store reads from the environment too, besides its ``limits``."""


class Settings(Struct, frozen=True):
    """The server's settings. A TOML file uses the same names. Environment variables use them in upper case, with the
    prefix ``KVQL_SERVER_``."""

    data: str = "data"
    """The folder that contains the store and ``users.json``."""
    create_store: bool | None = None
    """Whether the server creates a store if none exists. By default, it does so unless the ``certs`` folder has a
    record of an earlier store at the same location, whose disk may not be mounted, or of another store that the
    server has used with the same ``data`` folder."""
    certs: str = "certs"
    """The folder that contains the server's certificate and private key (``server.pem`` and ``server.key``)."""
    listen: str = "127.0.0.1:7443"
    """The address that the server listens on, either HOST:PORT or ``unix:PATH``. Use port 0 to pick a free port."""
    advertise: str = ""
    """The HOST:PORT that other servers in an etcd or MongoDB cluster use to reach this one. The default is the
    ``listen`` address, with 0.0.0.0 replaced by the machine's host name."""
    redis: str = ""
    """The HOST:PORT to listen on for Redis clients. The Redis port is disabled by default. Use port 0 to pick a free
    port."""
    postgres: str = ""
    """The HOST:PORT to listen on for PostgreSQL clients. The PostgreSQL port is disabled by default. Use port 0 to pick
    a free port."""
    http: str = ""
    """The HOST:PORT to listen on for the HTTP API and the web console. The HTTP port is disabled by default. Use port 0
    to pick a free port."""
    http_hosts: str = ""
    """A comma-separated list of additional host names that HTTP clients can use, such as the name of a proxy. IP
    addresses, ``localhost`` and the names in the certificate are always accepted."""
    http_origins: str = ""
    """A comma-separated list of origins that are allowed to call the HTTP API from a browser (CORS), such as
    ``https://example.com``."""
    import_bytes_max: int = 256 * MEBIBYTE
    """The maximum size, in bytes, of a file uploaded to ``/v1/import``."""
    metrics: bool = False
    """Whether to serve ``/metrics`` on the HTTP port. Anyone who can reach the port can read the metrics."""
    plain_text: bool = False
    """Whether to disable TLS. This is only allowed if other machines can't reach the server."""
    engine: str = "hashtable"
    """The storage engine. Use ``hashtable`` to store data on disk in the ``data`` folder, or ``memory`` to keep it only
    until the server stops. For a cluster, use a URL such as ``etcd://HOST:PORT,HOST:PORT/PREFIX`` or
    ``mongodb://HOST:PORT/DATABASE``."""
    sync: Literal["always", "interval", "checkpoint"] = "always"
    """When commits are synced to disk: ``always`` (before responding), ``interval`` (every second) or ``checkpoint``
    (at the next checkpoint)."""
    checkpoint_interval_s: float = 300.0
    """The number of seconds between checkpoints. A checkpoint saves recent commits, and erases values whose history has
    expired."""
    history: str = ""
    """How long to keep overwritten and deleted values, such as ``30d``, in namespaces that don't set their own
    ``history`` option. The store remembers this value. If you have never set it, new on-disk stores use ``7d`` and
    other stores use ``1h``."""
    history_memory_bytes: int = 64 * MEBIBYTE
    """The approximate amount of memory, in bytes, that an on-disk store uses to cache history. Any history that doesn't
    fit is read from disk when needed. The default is lower if the server has less than 1 GB of memory."""
    backup_to: str = ""
    """The URL of a continuous backup for the server to maintain, either ``file:///FOLDER`` or
    ``s3://BUCKET/PREFIX``."""
    backup_key_file: str = ""
    """The file that contains the encryption key for the continuous backup. It must hold at least 32 random bytes."""
    backup_no_encryption: bool = False
    """Whether to allow an unencrypted backup to S3."""
    backup_keep: str = ""
    """How long the continuous backup keeps old restore points, such as ``30d``. The backup remembers this value, which
    is ``7d`` if you have never set it."""
    backup_interval: str = ""
    """The time between restore points in the continuous backup, such as ``30s``. The default is one second."""
    max_bytes: int = 0
    """The approximate size limit, in bytes, for the whole store, including history and dropped namespaces. Data is
    measured as if it were in memory. 0 means no limit."""
    values: str = "any"
    """Which values are allowed: ``any``, or ``word`` to reject strings that contain whitespace. A namespace can
    override this setting."""
    keys: str = "word"
    """Which keys are allowed in new namespaces: ``word``, or ``text`` to allow dots and spaces inside keys."""
    max_value_bytes: int = MEBIBYTE
    """The maximum size, in bytes, of a value or row in new namespaces and tables, up to 16 MiB. It is recorded as their
    ``max_value_bytes`` option, so changing the setting doesn't affect existing ones. A value below 1 MiB only applies
    to strings and binary data."""
    create_namespaces: str = "everyone"
    """Who can create namespaces: ``everyone`` who has the CREATE privilege on the schema ``public``, or only
    ``administrators``."""
    publish: str = "administrators"
    """Who can make a namespace public, so that anyone can read it over HTTP: ``administrators``, or ``owners`` to let
    users publish their own namespaces."""
    statement_timeout_s: float = 60.0
    """The statement timeout, in seconds. If you keep the default, a statement whose writes spill to a temporary file is
    allowed ten minutes. You can override this setting for each user."""
    script_timeout_s: float = 5.0
    """The timeout, in seconds, for a Lua script run by a Redis client."""
    script_bytes_max: int = 64 * MEBIBYTE
    """The memory limit, in bytes, for a Lua script run by a Redis client."""
    transaction_idle_s: float = 300.0
    """How many seconds a transaction can be idle before it is rolled back. You can override this setting for each
    user."""
    isolation: Literal["serializable", "postgres"] = "serializable"
    """The default isolation level on the PostgreSQL port: ``serializable``, or ``postgres`` for READ COMMITTED.
    A transaction can always ask for another level."""
    lock_idle_s: float = 1.0
    """How many seconds a serializable transaction can be idle before other transactions stop waiting for the rows that
    it has written."""
    transaction_writes_max: int = 200_000
    """The maximum number of writes in one transaction. In an on-disk store, writes that have spilled to a temporary
    file don't count towards this limit, ``transaction_bytes_max`` or ``statement_bytes_max``, unless you set them below
    their defaults."""
    transaction_bytes_max: int = 64 * MEBIBYTE
    """The maximum total size, in bytes, of the writes in one transaction."""
    savepoints_max: int = 1_000
    """The maximum number of savepoints in one transaction."""
    conflict_retries_max: int = 64
    """How many times the server retries a statement that conflicts with other requests, if the statement isn't in a
    transaction."""
    message_bytes_max: int = 4 * MEBIBYTE
    """The maximum size, in bytes, of one message to or from a client. This must be at least 72 KiB more than your
    largest value. A WATCH event contains both the old and the new value. If you raise ``max_value_bytes``, the default
    is four times that setting."""
    expression_steps_max: int = 50_000
    """The maximum number of operators, operands and function calls in one statement. The default is enough for a
    condition with 16,000 comparisons."""
    query_bytes_max: int = 256 * MEBIBYTE
    """The maximum memory, in bytes, that one query may use for sorting, grouping, DISTINCT, joins and subqueries."""
    spill_bytes: int = 128 * MEBIBYTE
    """How much memory, in bytes, a sort, grouping or join can use before it spills to a temporary file. It spills
    sooner if it would use more than half of the memory that the query or its user has left. The default is lower if
    the server has less than 1 GB of memory."""
    temp_bytes_max: int = 8192 * MEBIBYTE
    """The maximum total size, in bytes, of one user's temporary files. The user's temporary tables have a separate
    limit of the same size."""
    statement_bytes_max: int = 512 * MEBIBYTE
    """The maximum total size, in bytes, of the pairs that one statement can write outside a transaction. Each pair
    counts as 100 bytes more than its size."""
    user_bytes_max: int = 512 * MEBIBYTE
    """The memory limit, in bytes, for each user. It covers open transactions, running statements, watches, and results
    stored with idempotency keys. To override it for one user, run ``ALTER USER u SET (memory = …)``."""
    outcome_bytes_max: int = MEBIBYTE // 16
    """The maximum size, in bytes, of a result that is stored with an idempotency key in case the client retries. If a
    result is larger, a retry gets an error instead."""
    rows_chunk_bytes: int = MEBIBYTE // 4
    """The approximate size, in bytes, of the chunks in which the server sends result rows."""
    sessions_max: int = 1_000
    """The maximum number of sessions across all users."""
    sessions_reserved: int = 5
    """The number of extra sessions that administrators can open after ``sessions_max`` has been reached."""
    sessions_per_user_max: int = 200
    """The maximum number of sessions per user."""
    requests_in_flight_max: int = 4_096
    """The maximum number of unfinished requests in one session. Additional requests are rejected (53400)."""
    lanes_max: int = 4_096
    """The maximum number of lanes in one session. A lane is a sequence of requests that run in order. It only counts if
    it has a current namespace or an open transaction."""
    watches_max: int = 2_000
    """The maximum number of running WATCH statements across all clients."""
    watches_per_user_max: int = 1_000
    """The maximum number of running WATCH statements per user."""
    watches_per_session_max: int = 64
    """The maximum number of running WATCH statements per session. Each call to the gRPC ``Watch`` method counts as a
    separate session."""
    watch_progress_s: float = 10.0
    """How often, in seconds, the server sends the latest revision to a watch that has had no events."""
    calls_max: int = 5_000
    """The maximum number of open gRPC calls across all clients, including sessions. A single user can use up to half of
    them."""
    login_threads: int = 2
    """The number of threads that verify passwords."""
    login_queue_max: int = 64
    """The maximum number of logins that can wait for their passwords to be verified. Additional logins are rejected
    (53400)."""
    token_lifetime_s: int = 900
    """The lifetime of an access token, in seconds."""
    refresh_lifetime_s: int = 30 * 86_400
    """The lifetime of a refresh token, in seconds."""
    shutdown_grace_s: float = 10.0
    """How many seconds the server waits for running requests to finish when it shuts down."""
    handshake_timeout_s: float = 10.0
    """The timeout, in seconds, for the TLS handshake, and for receiving a login or any other unauthenticated call."""
    connection_idle_s: float = 60.0
    """How many seconds the server keeps an unused connection open. Clients reconnect automatically."""
    client_timeout_s: float = 40.0
    """How many seconds the server waits for an unresponsive client machine before it closes the session and releases
    its locks. This applies on every port. Idle clients aren't disconnected."""
    reflection: bool = False
    """Whether to enable gRPC server reflection."""
    slow_statement_s: float = 0.0
    """The threshold, in seconds, for logging slow statements. Their values aren't logged. The default of 0 disables
    this log."""
    log_format: str = "text"
    """The format of the server's log: ``text`` or ``json``."""
    log_level: str = ""
    """The minimum level of messages to log: ``debug``, ``info``, ``warning`` or ``error``. The default is ``info``,
    except that successful logins are omitted when logging to a terminal."""

    @property
    def in_etcd(self) -> bool:
        """Whether the store is in etcd, where several servers can use it."""
        return self.engine.startswith("etcd:")

    @property
    def in_mongodb(self) -> bool:
        """Whether the store is in MongoDB, where several servers work at the same time."""
        return self.engine.startswith(MONGODB)


def with_message_limit(given: dict[str, Any]) -> dict[str, Any]:
    """Add a default for ``message_bytes_max`` to the given settings if they allow larger values than usual."""
    value_bytes = given.get("max_value_bytes", MEBIBYTE)
    if value_bytes <= MEBIBYTE:
        return given
    # a WATCH event has two versions of a row, and each byte of a bytea column takes two hexadecimal digits
    return {"message_bytes_max": 4 * value_bytes} | given
