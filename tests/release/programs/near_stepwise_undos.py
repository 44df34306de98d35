"""An editor keeps stacks for undo and redo. Undoing a save that changed nothing makes no commit, so it has no redo."""

import kvql

con = kvql.connect("store", autocommit=True)
con.execute("CREATE TABLE notes (id int PRIMARY KEY, title text)")
con.execute("INSERT INTO notes VALUES (1, 'draft')")
undos = []
redos = []


def run(statement, parameters, stack):
    before = con.last_revision
    con.execute(statement, parameters)
    if con.last_revision != before:
        stack.append(con.last_revision)
    return con.execute("SELECT title FROM notes").fetchall(), len(undos), len(redos)


def save(title):
    return run("UPDATE notes SET title = ? WHERE id = 1", [title], undos)


def undo():
    return run("RESTORE REVISION ?", [undos.pop()], redos)


def redo():
    return run("RESTORE REVISION ?", [redos.pop()], undos)


save("plan"), save("plan"), save("final")
undo(), undo()
redo()
undo(), undo()
redo(), redo()
con.close()
