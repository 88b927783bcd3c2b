"""The server of `flask.mjs`."""

from flask import abort, flash, redirect, render_template_string, request, session
from flask_project import app, is_account, record, serve

LOGIN = """<!doctype html><title>Log in</title>
<form method="post"><input name="username"> <input name="password" type="password"> <input type="submit"></form>"""

INVOICES = """<!doctype html><title>Invoices</title>
<h1>Invoices of {{ session.workspace }}</h1>
{% for message in get_flashed_messages() %}<p role="status">{{ message }}</p>{% endfor %}
<form action="/workspace" method="post"><input name="workspace"> <button id="choose">Choose</button></form>
<form action="/invoices" method="post"><input name="number"> <button id="add">Add</button></form>
<footer id="{{ request.args.get('after', 'start') }}">Logged in as {{ session.user }}</footer>"""


@app.before_request
def require_login():
    if "user" not in session and request.endpoint != "log_in":
        return redirect("/login")


@app.route("/login", methods=["GET", "POST"])
def log_in():
    if request.method == "GET":
        return LOGIN
    if not is_account(request.form):
        abort(403)
    session.update(user=request.form["username"], workspace="home")
    record("login")
    return redirect("/invoices")


@app.post("/workspace")
def choose_workspace():
    session["workspace"] = request.form["workspace"]
    return redirect("/invoices?after=chosen")


@app.get("/invoices")
def list_invoices():
    return render_template_string(INVOICES)


@app.post("/invoices")
def add_invoice():
    number = request.form["number"]
    record(f"write {number} {session['workspace']}")
    flash(f"Added invoice {number} to {session['workspace']}")
    return redirect("/invoices?after=added")


serve()
