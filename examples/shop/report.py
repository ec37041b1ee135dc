"""The nightly job: writes the sales of the last day to its log."""

import database

with database.connect() as db:
    count, total = db.execute(
        "select count(*), coalesce(sum(price), 0) from orders where placed_at > now() - interval '1 day'"
    ).fetchone()
print(f"Orders in the last 24 hours: {count}, for a total of ${total:.2f}")
