"""Write syntax trees of statements as text, clause by clause."""

from __future__ import annotations

from typing import Final, assert_never

from kvql import ast, errors
from kvql.ast import Expression, Name, Operand
from kvql.printer import definitions, queries
from kvql.printer.expressions import expression, json, wild_path
from kvql.printer.words import CLAUSE_WORDS, members_of, name, namespace, operand, path, pattern, short_value, word
from kvql.values import quote


def statement(node: ast.Statement) -> str:
    """Return the syntax tree of a statement as text."""
    if isinstance(node, ast.ShortQuery | ast.ShortWrite):
        return _short_form(node)
    if isinstance(node, ast.Session | ast.Import):
        return _session(node)
    if isinstance(node, ast.Definition):
        return definitions.definition(node)
    if isinstance(node, ast.PostgresSession):
        raise errors.error(errors.NOT_SUPPORTED, "PostgreSQL session statements cannot be printed as KVQL")
    match node:
        case ast.Explain(statement=inner, analyze=analyze):
            return f"EXPLAIN {'ANALYZE ' if analyze else ''}{statement(inner)}"
        case ast.DryRun(statement=inner):
            return f"DRY RUN {statement(inner)}"
        case ast.CheckAccess(statement=inner, user=user):
            return f"CHECK ACCESS{_clause('AS', user)} {statement(inner)}"
        case ast.Select():
            return queries.select(node)
        case ast.Insert():
            return _insert(node)
        case ast.Merge():
            return _merge(node)
        case ast.Take(namespace=target):
            clauses = _clause("FOR", node.lease) + _clause("WAIT", node.wait) + _clause("LIMIT", node.limit)
            return f"TAKE FROM {namespace(target)}{clauses}{_comment(node.comment)}"
        case ast.PurgeRows(namespace=target):
            verb = "PURGE HISTORY" if node.history else "PURGE"
            return f"{verb} FROM {namespace(target)}{_clause('WHERE', node.where)}{_comment(node.comment)}"
        case ast.Update() | ast.Delete() | ast.Truncate() | ast.Restore() | ast.RestoreRevision():
            return _write(node)
        case _:
            return _admin(node)


def _clause(keyword: str, node: Name | Operand | Expression | None) -> str:
    """Return a space and the text of a clause, such as `` LIMIT 5``. Return an empty text if there is no clause."""
    if node is None:
        return ""
    return f" {keyword} {namespace(node) if isinstance(node, Name) else expression(node)}"


# ── short forms ───────────────────────────────────────────────────────────────────────────────────────────────────


_TRANSFERS: Final = {
    ast.RenameKey: "RENAME KEY",
    ast.CopyKey: "COPY KEY",
    ast.RenamePrefix: "RENAME PREFIX",
    ast.CopyPrefix: "COPY PREFIX",
}


def _pair(pair: ast.Pair) -> str:
    return f"{_key(pair.key)} {_value(pair.value)}"


def _key(node: Expression) -> str:
    if isinstance(node, ast.Param) or (isinstance(node, ast.Literal) and isinstance(node.value, str)):
        return word(node)
    return f"({expression(node)})"


def _transfer(node: ast.KeyTransfer) -> str:
    text = f"{_TRANSFERS[type(node)]} {_key(node.key)}"
    if node.new_key is not None:
        text += f" TO {_key(node.new_key)}"
    text += _clause("INTO", node.into)
    if node.on_conflict is not None:
        text += f" ON CONFLICT DO {node.on_conflict}"
    return text + _comment(node.comment)


def _value(node: Expression) -> str:
    match node:
        case ast.Literal(value=value):
            text = short_value(value)
            return f"({expression(node)})" if text is None else text
        case ast.Param() | ast.JsonObject() | ast.JsonArray():
            return json(node)
    return f"({expression(node)})"


def _words(nodes: tuple[Expression, ...]) -> str:
    return ", ".join(map(_key, nodes))


def _short_form(node: ast.ShortQuery | ast.ShortWrite) -> str:
    match node:
        case ast.Put(pairs=pairs, ttl=ttl, comment=comment) | ast.Upsert(pairs=pairs, ttl=ttl, comment=comment):
            verb = "PUT" if isinstance(node, ast.Put) else "UPSERT"
            skips = " ON CONFLICT DO NOTHING" if isinstance(node, ast.Put) and node.on_conflict else ""
            return f"{verb} {', '.join(map(_pair, pairs))}{_clause('TTL', ttl)}{skips}{_comment(comment)}"
        case ast.UpdateKey(pair=pair, comment=comment):
            return f"UPDATE {_pair(pair)}{_comment(comment)}"
        case ast.Get(keys=keys):
            return f"GET {_words(keys)}"
        case ast.Has(keys=keys):
            return f"HAS {_words(keys)}"
        case ast.DeleteKeys(keys=keys, comment=comment):
            return f"DELETE {_words(keys)}{_comment(comment)}"
        case ast.RenameKey() | ast.CopyKey() | ast.RenamePrefix() | ast.CopyPrefix():
            return _transfer(node)
        case ast.Count():
            return f"COUNT{_listing(node)}"
        case ast.ShowKeys(limit=limit):
            return f"SHOW KEYS{_listing(node)}{_clause('LIMIT', limit)}"
        case ast.ShowData(limit=limit):
            return f"SHOW DATA{_listing(node)}{_clause('LIMIT', limit)}"
        case ast.ShowPrefixes(limit=limit):
            return f"SHOW PREFIXES{_listing(node)}{_clause('LIMIT', limit)}"
        case ast.ShowNamespaces():
            return "SHOW NAMESPACES"
        case ast.ShowTables():
            return "SHOW TABLES"
        case ast.Expire(key=key, ttl=ttl, comment=comment):
            return f"EXPIRE {_key(key)} {operand(ttl)}{_comment(comment)}"
        case ast.Persist(key=key, comment=comment):
            return f"PERSIST {_key(key)}{_comment(comment)}"
        case ast.Push(key=key, values=values, comment=comment):
            return f"PUSH {_key(key)} {', '.join(map(_value, values))}{_comment(comment)}"
        case ast.Pop(key=key, wait=wait, comment=comment):
            return f"POP {_key(key)}{_clause('WAIT', wait)}{_comment(comment)}"
        case _:
            assert_never(node)


def _comment(node: Operand | None) -> str:
    return "" if node is None else f" COMMENT {operand(node)}"


def _revisions(node: ast.ShowDiff | ast.RestoreRevision) -> str:
    """Return the clauses that select commits, from REVISION to WHERE."""
    return (_clause("REVISION", node.first) or " REVISION") + _clause("TO", node.last) + _clause("WHERE", node.where)


def _show_diff(node: ast.ShowDiff) -> str:
    text = "SHOW DIFF VERBOSE" if node.verbose else "SHOW DIFF"
    if node.transaction:
        text += " TRANSACTION"
    elif node.old_state is None:
        text += _revisions(node)
    for keyword, state in (("FROM", node.old_state), ("TO", node.new_state)):
        if state is not None:
            text += _clause(keyword, state.namespace)
            text += "" if state.as_of is None else f" {queries.as_of(state.as_of)}"
    return text + ("" if node.pattern is None else f" LIKE {pattern(node.pattern)}") + _clause("LIMIT", node.limit)


def _listing(node: ast.Count | ast.ShowKeys | ast.ShowData | ast.ShowPrefixes) -> str:
    return _clause("FROM", node.namespace) + ("" if node.pattern is None else f" LIKE {pattern(node.pattern)}")


# ── SQL forms ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _relation(target: Name, node: ast.Insert | ast.Update | ast.Delete | ast.Watch) -> str:
    return members_of(target) if node.members else namespace(target)


def _inserted(node: ast.Insert | ast.MergeClause, rows: str) -> str:
    columns = f"({', '.join(path(c.parts) for c in node.columns)}) " if node.columns else ""
    return columns + (node.overriding and f"OVERRIDING {node.overriding} VALUE ") + (rows or "DEFAULT VALUES")


def _merge(node: ast.Merge) -> str:
    text = f"MERGE INTO {namespace(node.namespace)}{queries.alias(node.alias)}"
    text += f" USING {queries.source(node.source)} ON {expression(node.condition)}"
    for one in node.clauses:
        text += f" WHEN {'' if one.matched else 'NOT '}MATCHED{_clause('AND', one.condition)} THEN "
        if one.action == "INSERT":
            text += f"INSERT {_inserted(one, queries.values((one.values,)) if one.values else '')}"
        elif one.action == "UPDATE":
            text += f"UPDATE {_assignments(one.assignments)}"
        else:
            text += "DO NOTHING" if one.action == "NOTHING" else one.action
    return queries.with_(node.with_) + text + _returning(node.returning) + _comment(node.comment)


def _insert(node: ast.Insert) -> str:
    verb = f"INSERT OR {node.resolution}" if node.resolution else "INSERT"
    rows = queries.select(node.select) if node.select else queries.values(node.rows) if node.rows else ""
    into = " MEMBERS" if node.members else ""
    if node.namespace is not None:
        into = f" INTO {_relation(node.namespace, node)}"
    parts = [verb + into + queries.alias(node.alias), _inserted(node, rows)]
    if node.ttl is not None:
        parts.append(f"TTL {operand(node.ttl)}")
    if node.on_conflict is not None:
        parts.append(_on_conflict(node.on_conflict))
    return queries.with_(node.with_) + " ".join(parts) + _returning(node.returning) + _comment(node.comment)


def _on_conflict(node: ast.OnConflict) -> str:
    computed = map(_indexed, node.target_expressions)
    columns = [name(one) if one else next(computed, '""') for one in node.target]
    target = f" ({', '.join(columns)})" if columns else ""
    target += f" ON CONSTRAINT {name(node.constraint.text)}" if node.constraint else _clause("WHERE", node.target_where)
    if not node.assignments:
        return f"ON CONFLICT{target} DO NOTHING"
    return f"ON CONFLICT{target} DO UPDATE {_assignments(node.assignments)}{_clause('WHERE', node.where)}"


def _assignments(nodes: tuple[ast.Assignment | ast.Removal, ...]) -> str:
    """Return the clauses SET and REMOVE."""
    assigned = [change(one) for one in nodes if isinstance(one, ast.Assignment)]
    removed = [change(one) for one in nodes if isinstance(one, ast.Removal)]
    clauses = (("SET", assigned), ("REMOVE", removed))
    return " ".join([f"{keyword} {', '.join(parts)}" for keyword, parts in clauses if parts])


def change(node: ast.Assignment | ast.Removal) -> str:
    """Return an item of SET or REMOVE, without that keyword."""
    target = _target(node.target)
    if isinstance(node, ast.Assignment):
        return f"{target} = {expression(node.value)}{loop(node.loop)}"
    return (f'"{target}"' if target.upper() in CLAUSE_WORDS else target) + loop(node.loop)


def loop(node: ast.ForEach | None) -> str:
    if node is None:
        return ""
    return f" FOR {name(node.variable)} IN {_target(node.array)}{_clause('WHEN', node.condition)} END"


def _target(node: ast.Column | ast.Index | ast.Field | ast.Each) -> str:
    if isinstance(node, ast.Each):
        return wild_path(node)
    return path(node.parts) if isinstance(node, ast.Column) else expression(node)


def _returning(items: tuple[ast.Item, ...]) -> str:
    return f" RETURNING {queries.items(items)}" if items else ""


def _scope(node: ast.Update | ast.Delete, keyword: str) -> str:
    """Return the clauses that UPDATE and DELETE share. ``keyword`` stands before their other sources."""
    text = "" if node.source is None else f" {keyword} {queries.source(node.source)}"
    text += _clause("WHERE", node.where) + _clause("BATCHES OF", node.batch_size)
    return text + _returning(node.returning) + _comment(node.comment)


def _undo(node: ast.RestoreRevision) -> str:
    text = f"RESTORE{_revisions(node)}"
    if node.counters:
        columns = [f"{name(one.namespace.text)}.{name(one.column.text)}" for one in node.counters]
        text += f" COUNTERS ({', '.join(columns)})"
    if node.on_conflict in ("MERGE", "KEEP LATER"):
        text += f" ON CONFLICT {node.on_conflict}"
    elif node.on_conflict:
        text += f" ON CONFLICT DO {node.on_conflict}"
    if node.force:
        text += " WITH (FORCE)"
    return text + _comment(node.comment)


def _write(node: ast.Update | ast.Delete | ast.Truncate | ast.Restore | ast.RestoreRevision) -> str:
    match node:
        case ast.Update(namespace=target, assignments=assignments):
            head = f"UPDATE {_relation(target, node)}{queries.alias(node.alias)} {_assignments(assignments)}"
            return queries.with_(node.with_) + head + _scope(node, "FROM")
        case ast.Delete(namespace=target):
            head = f"DELETE FROM {_relation(target, node)}{queries.alias(node.alias)}"
            return queries.with_(node.with_) + head + _scope(node, "USING")
        case ast.Truncate(namespace=target):
            options = " RESTART IDENTITY" * node.restart_identity + " CASCADE" * node.cascade
            names = ", ".join(map(namespace, (target, *node.others)))
            return f"TRUNCATE NAMESPACE {names}{options}{_comment(node.comment)}"
        case ast.RestoreRevision():
            return _undo(node)
        case ast.Restore(as_of=as_of, namespace=None):
            return f"RESTORE {_words(node.keys)} {queries.as_of(as_of)}{_comment(node.comment)}"
        case ast.Restore(as_of=as_of, namespace=target):
            assert target is not None
            head = f"RESTORE FROM {namespace(target)}{_clause('WHERE', node.where)}"
            return f"{head} {queries.as_of(as_of)}{_clause('BATCHES OF', node.batch_size)}{_comment(node.comment)}"
        case _:
            assert_never(node)


# ── sessions, transactions, scripts ───────────────────────────────────────────────────────────────────────────────


def _session(node: ast.Session | ast.Import) -> str:
    match node:
        case ast.Use(namespace=target):
            return f"USE {namespace(target)}"
        case ast.Begin(immediate=True):
            return "BEGIN IMMEDIATE"
        case ast.Begin(read_only=read_only):
            level = node.isolation and f" ISOLATION LEVEL {node.isolation.upper()}"
            return "BEGIN" + level + " READ ONLY" * read_only + " READ WRITE" * node.read_write
        case ast.Skipped():
            return f"/* {node.reason} */"
        case ast.UseRules():
            return f"PRAGMA rules = {node.name}"
        case ast.Commit():
            return "COMMIT"
        case ast.Rollback(savepoint=savepoint):
            return "ROLLBACK" if savepoint is None else f"ROLLBACK TO {name(savepoint.text)}"
        case ast.Savepoint(name=made):
            return f"SAVEPOINT {name(made.text)}"
        case ast.Release(name=made):
            return f"RELEASE {name(made.text)}"
        case ast.Assert(condition=condition, message=message):
            return f"ASSERT {expression(condition)}" + ("" if message is None else f", {operand(message)}")
        case ast.Let(name=made, value=value, is_default=is_default):
            return f"LET {name(made.text)} {'DEFAULT' if is_default else '='} {expression(value)}"
        case ast.SourceFile(path=path):
            return f"SOURCE {operand(path)}"
        case ast.ShowDiff():
            return _show_diff(node)
        case ast.ShowHistory():
            return (
                ("SHOW HISTORY VERBOSE" if node.verbose else "SHOW HISTORY")
                + _clause("OF", node.namespace)
                + _clause("WHERE", node.where)
                + _clause("LIMIT", node.limit)
            )
        case ast.Watch(namespace=target, where=where, from_revision=revision):
            text = "WATCH" + ("" if target is None else f" {_relation(target, node)}") + _clause("WHERE", where)
            return text + (" WITH INITIAL" if node.with_initial else "") + _clause("FROM REVISION", revision)
        case ast.Export(path=path, namespace=ast.Name() as table, is_copy=True):
            return f"COPY {namespace(table)} TO {operand(path)}{_copy_options(node)}"
        case ast.Export(path=path, query=ast.Select() as query, is_copy=True):
            return f"COPY ({queries.select(query)}) TO {operand(path)}{_copy_options(node)}"
        case ast.Export(path=path, namespace=target, where=where, format=form):
            text = "EXPORT" + ("" if target is None else f" {namespace(target)}") + _clause("WHERE", where)
            text += "" if node.query is None else f" ({queries.select(node.query)})"
            return f"{text} TO {operand(path)}{_format(form)}" + (
                f" WITH {_options(node.options)}" * bool(node.options)
            )
        case ast.Import(path=path, namespace=ast.Name() as table, is_copy=True):
            columns = f" ({', '.join([name(column.text) for column in node.columns])})" if node.columns else ""
            return f"COPY {namespace(table)}{columns} FROM {operand(path)}{_copy_options(node)}"
        case ast.Import(path=path, namespace=target, format=form, key=key, on_conflict=conflict):
            text = f"IMPORT FROM {operand(path)}{_clause('INTO', target)}{_format(form)}"
            if key is not None:
                text += f" KEY {expression(key)}" if isinstance(key, ast.Column) else f" KEY ({expression(key)})"
            text += f" WITH {_options(node.options)}" * bool(node.options) + _clause("TTL", node.ttl)
            return text + ("" if conflict is None else f" {_on_conflict(conflict)}") + _comment(node.comment)
        case _:
            assert_never(node)


def _format(node: Name | None) -> str:
    return "" if node is None else f" FORMAT {name(node.text)}"


# ── namespaces, users, rights ─────────────────────────────────────────────────────────────────────────────────────


def _copy_options(node: ast.Export | ast.Import) -> str:
    parts = [f"FORMAT {quote(node.format.text)}"] if node.format else []
    for option in node.options:
        is_on = option.value == ast.Literal(True)
        parts.append(option.name.text if is_on else f"{option.name.text} = {_copy_value(option.value)}")
    return f" ({', '.join(parts)})" if parts else ""


def _copy_value(node: Expression) -> str:
    return node.parts[0] if isinstance(node, ast.Column) else expression(node)


def _options(nodes: tuple[ast.Option, ...]) -> str:
    return f"({', '.join(map(_option, nodes))})"


def _option(node: ast.Option) -> str:
    return f"{name(node.name.text)} = {expression(node.value)}"


def _alteration(node: ast.AlterNamespace) -> str:
    if node.added:
        head = "ADD COLUMN IF NOT EXISTS" if node.if_not_exists else "ADD COLUMN"
        return ", ".join(f"{head} {definitions.field(field, 'IF')}" for field in node.added)
    return f"SET {_options(node.options)}" if node.owner is None else f"OWNER TO {namespace(node.owner)}"


def _kind(node: ast.CreateNamespace | ast.DropNamespace) -> str:
    if isinstance(node, ast.CreateNamespace) and node.queue:
        return "QUEUE"
    return "TABLE" if node.table else "NAMESPACE"


def _admin(node: ast.Management) -> str:
    match node:
        case ast.CreateNamespace(namespace=made, options=options):
            kind = "TEMPORARY TABLE" if node.on_commit else "UNLOGGED " * node.unlogged + _kind(node)
            text = f"CREATE {kind} {'IF NOT EXISTS ' if node.if_not_exists else ''}{namespace(made)}"
            settings = [*map(_option, options), *definitions.tuning(node.tuning)]
            text += definitions.elements(node) + (f" WITH ({', '.join(settings)})" if settings else "")
            text += f" ON COMMIT {node.on_commit}" if node.on_commit else ""
            return text + (f" AS {queries.select(node.select)}" if node.select else "") + " WITH NO DATA" * node.no_data
        case ast.AlterNamespace(namespace=made):
            return f"ALTER NAMESPACE {namespace(made)} {_alteration(node)}"
        case ast.DropNamespace(namespace=made, if_exists=if_exists, purge=purge):
            return f"DROP {_kind(node)} {'IF EXISTS ' if if_exists else ''}{namespace(made)}{' PURGE' if purge else ''}"
        case ast.RestoreNamespace(namespace=made, name=new):
            return f"RESTORE NAMESPACE {namespace(made)}{_clause('AS', new)}"
        case ast.Describe(namespace=made):
            return f"DESCRIBE {namespace(made)}"
        case ast.ShowCreate(namespace=made):
            return f"SHOW CREATE TABLE {namespace(made)}"
        case ast.CreateIndex(namespace=made, columns=columns):
            head = "CREATE UNIQUE INDEX " if node.unique else "CREATE INDEX "
            head += "CONCURRENTLY " if node.concurrently else ""
            head += "IF NOT EXISTS " if node.if_not_exists else ""
            using = node.method and f" USING {name(node.method)}"
            listed = ", ".join(definitions.index_column(node, at, _indexed(one)) for at, one in enumerate(columns))
            rest = definitions.index_clauses(node) + _clause("WHERE", node.where)
            return f"{head}{_index(node.name)}ON {namespace(made)}{using} ({listed}){rest}"
        case ast.DropIndex(name=index, namespace=made, if_exists=if_exists):
            return f"DROP INDEX {'IF EXISTS ' if if_exists else ''}{_index(index)}ON {namespace(made)}"
        case ast.CreateUser(user=user, password=password):
            return f"CREATE USER {namespace(user)} PASSWORD {operand(password)}"
        case ast.AcceptChanges(user=user):
            return f"ALTER USER {namespace(user)} ACCEPT CHANGES" + _clause("UNTIL REVISION", node.until)
        case ast.AlterUser(user=user) if node.login is not None:
            return f"ALTER USER {namespace(user)} {'LOGIN' if node.login else 'NOLOGIN'}"
        case ast.AlterUser(user=user, discard_old=True):
            return f"ALTER USER {namespace(user)} DISCARD OLD PASSWORD"
        case ast.AlterUser(user=user, password=password, options=options):
            change = f"SET {_options(options)}" if password is None else f"PASSWORD {operand(password)}"
            return f"ALTER USER {namespace(user)} {change}{' RETAIN CURRENT PASSWORD' if node.retain_current else ''}"
        case ast.DropUser(user=user):
            return f"DROP USER {'IF EXISTS ' if node.if_exists else ''}{namespace(user)}"
        case ast.CreateRole(role=role):
            return f"CREATE ROLE {namespace(role)}"
        case ast.DropRole(role=role):
            return f"DROP ROLE {'IF EXISTS ' if node.if_exists else ''}{namespace(role)}"
        case ast.Grant():
            return _grant(node)
        case ast.GrantRole(role=role, grantee=grantee, revoke=revoke):
            verb, link = ("REVOKE", "FROM") if revoke else ("GRANT", "TO")
            return f"{verb} {namespace(role)} {link} {namespace(grantee)}"
        case ast.ShowUsers():
            return "SHOW USERS"
        case ast.ShowRoles():
            return "SHOW ROLES"
        case ast.ShowGrants(user=user):
            return "SHOW GRANTS" + _clause("FOR", user)
        case ast.ShowSessions():
            return "SHOW SESSIONS"
        case ast.ShowStatus():
            return "SHOW STATUS"
        case ast.ShowSettings():
            return "SHOW SETTINGS"
        case ast.CancelSession(session=session):
            return f"CANCEL {namespace(session)}"
        case ast.Vacuum():
            return "VACUUM"
        case ast.RotateKey():
            return "ALTER SYSTEM ROTATE KEY"
        case _:
            assert_never(node)


def _indexed(node: Expression) -> str:
    return path(node.parts) if isinstance(node, ast.Column) else f"({expression(node)})"


def _index(node: Name | None) -> str:
    return "" if node is None else f"{name(node.text)} "


def _grant(node: ast.Grant) -> str:
    verb, link = ("REVOKE", "FROM") if node.revoke else ("GRANT", "TO")
    scope = "*" if node.namespace is None else namespace(node.namespace)
    like = "" if node.key_like is None else f" WHERE KEY LIKE {operand(node.key_like)}"
    return f"{verb} {', '.join(node.privileges)} ON NAMESPACE {scope}{like} {link} {namespace(node.grantee)}"
