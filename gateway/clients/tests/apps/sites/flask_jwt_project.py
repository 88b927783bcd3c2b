"""The server of `flask-jwt.mjs`."""

import os
from pathlib import Path

import flask_jwt_extended as jwt
from flask import abort, jsonify, request
from flask_project import app, is_account, record, serve

app.config.update(
    JWT_ACCESS_TOKEN_EXPIRES=int(os.environ["LIFETIME"]),
    JWT_COOKIE_CSRF_PROTECT=True,
    JWT_TOKEN_LOCATION=["cookies"],
)
jwt.JWTManager(app)


@app.get("/")
def index():
    return Path("index.html").read_text()


@app.post("/token/auth")
def log_in():
    if not is_account(request.json):
        abort(403)
    user = request.json["username"]
    response = jsonify()
    jwt.set_access_cookies(response, jwt.create_access_token(user))
    jwt.set_refresh_cookies(response, jwt.create_refresh_token(user))
    record("login")
    return response


@app.post("/token/refresh")
@jwt.jwt_required(refresh=True)
def refresh():
    response = jsonify()
    jwt.set_access_cookies(response, jwt.create_access_token(jwt.get_jwt_identity()))
    return response


@app.route("/api/notes", methods=["GET", "POST"])
@jwt.jwt_required()
def notes():
    workspace = request.args["workspace"]
    if request.method == "POST":
        record(f"write {request.args['id']} {workspace}")
    return f"Notes of {workspace}"


serve()
