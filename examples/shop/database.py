"""The connection to PostgreSQL, for the web application and for both jobs."""

import os

import psycopg
from psycopg.rows import namedtuple_row


def connect():
    """Opens a connection. As a `with` block it is one transaction, which commits at the end."""
    return psycopg.connect(os.environ["DATABASE_URL"], connect_timeout=3, row_factory=namedtuple_row)
