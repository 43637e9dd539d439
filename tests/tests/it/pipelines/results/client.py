"""Prints what psycopg 3 gets from the server at the URL in the first argument."""

import datetime
import decimal
import sys

import psycopg

SINCE = datetime.datetime(2024, 1, 1, 0, 0, 3, tzinfo=datetime.UTC)
TOTALS = """
SELECT vip, count(*) AS n, sum(credit) AS credit FROM shop.customers
WHERE since > %s AND credit >= %s AND score < %s GROUP BY vip ORDER BY vip LIMIT %s
"""
STATEMENTS = [
    ("SELECT * FROM shop.customers WHERE id = %s", lambda run: [run]),
    ("SELECT name FROM shop.customers WHERE id = %s", lambda run: [None if run % 2 else 2**40]),
    ("SELECT id FROM shop.customers WHERE name = %s", lambda run: [f"O'Neil \\ é {run}"]),
    ("SELECT id FROM shop.customers WHERE id = ANY(%s) ORDER BY id", lambda run: [[run, run + 10]]),
    (TOTALS, lambda run: [SINCE, decimal.Decimal(run) / 4, 1000.5, run]),
]

with psycopg.connect(sys.argv[1]) as connection:
    for binary in (False, True):
        for sql, parameters in STATEMENTS:
            # The sixth run prepares the statement on the server.
            for run in range(1, 8):
                cursor = connection.execute(sql, parameters(run), binary=binary)
                print([(column.name, column.type_code) for column in cursor.description])
                print([[str(value) for value in row] for row in cursor])
        connection.commit()

    try:
        connection.execute("SELECT * FROM shop.missing")
    except psycopg.Error as error:
        print(error.sqlstate)
        connection.rollback()
    print(connection.execute("SELECT count(*) FROM shop.customers").fetchone())
