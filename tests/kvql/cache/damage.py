"""A cache that has lost a file, as it might to a cleaner of temporary files."""

import kvql


def damaged_cache(folder, pattern):
    with kvql.Cache(folder) as cache:
        cache.update({f"key{number}": "x" * 2000 for number in range(600)})
    max(folder.glob(pattern)).unlink()
    return folder


def files_of(folder):
    """Return the content of each file. SHARED holds no data: processes coordinate through it."""
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.name != "SHARED"}
