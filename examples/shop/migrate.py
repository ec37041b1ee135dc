"""Applies the files in migrations/ that the database has not seen yet, in the order of their names.

The previous release is still serving while this runs, so a migration must not break it. Add a
column in one release, and remove the old one in a later release.
"""

from pathlib import Path

import database

# All of it is one transaction: if a file fails, the database stays as it was.
with database.connect() as db:
    db.execute("create table if not exists migrations (name text primary key)")
    db.execute("lock table migrations")
    applied = {row.name for row in db.execute("select name from migrations")}
    for file in sorted(Path(__file__).with_name("migrations").glob("*.sql")):
        if file.name not in applied:
            print(f"Applying {file.name}")
            db.execute(file.read_text())
            db.execute("insert into migrations values (%s)", [file.name])
print("The database is up to date.")
