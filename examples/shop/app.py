"""The shop's web application: it lists the products and takes orders."""

import psycopg
from flask import Flask, abort, redirect, render_template, request

import database

app = Flask(__name__)


@app.get("/")
def front_page():
    with database.connect() as db:
        products = db.execute("select * from products order by id").fetchall()
        count = db.execute("select count(*) from orders").fetchone()[0]
        latest = db.execute(
            "select orders.*, name from orders join products on products.id = product_id"
            " order by orders.id desc limit 5"
        ).fetchall()
    return render_template("shop.html", products=products, count=count, latest=latest)


@app.post("/orders")
def place_order():
    with database.connect() as db:
        order = db.execute(
            "insert into orders (product_id, price) select id, price from products where id = %s"
            " returning id",
            [request.form.get("product", type=int)],
        ).fetchone()
    if order is None:
        abort(404, "We don't sell that product.")
    return redirect("/", 303)


@app.get("/health")
def health():
    """Says that this process can answer requests.

    It does not ask the database. If it did, an outage of the database would take all tasks out of
    service at once, and none would be left to show the page below.
    """
    return "ok\n"


@app.errorhandler(psycopg.OperationalError)
def database_is_away(error):
    app.logger.error("The database does not answer: %s", error)
    return render_template("closed.html"), 503
