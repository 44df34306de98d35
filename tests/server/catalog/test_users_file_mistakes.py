"""The error for an invalid ``users.json`` names the mistake."""

import pytest
from kvql_server.catalog import users


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('[{"username": "ann", "password": "x"},]', "remove the comma"),
        ('[{"username":\xa0"ann"}]', "no-break space"),
        ("[{“username”: 1}]", "straight double quotes"),
        ("// users\n[]", "JSON has no comments"),
        ("", "the file is empty"),
        ('[{"user": "ann", "password": "x"}]', 'it has "user"'),
    ],
)
def test_the_mistake_is_named(tmp_path, text, cause):
    (tmp_path / "users.json").write_text(text, encoding="utf-8")
    with pytest.raises(users.UsersFileError, match=cause):
        users.read(tmp_path / "users.json")
