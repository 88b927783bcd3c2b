"""What the Flask projects have in common. `flask.mjs` starts them in an empty folder."""

import logging
import os
import secrets
import sys

from flask import Flask
from werkzeug.serving import WSGIRequestHandler, make_server

app = Flask(__name__)
app.secret_key = secrets.token_hex()


def record(event):
    with open(os.environ["EVENTS"], "a") as events:
        events.write(f"{event}\n")


def is_account(fields):
    return f"{fields['username']}:{fields['password']}" == os.environ["ACCOUNT"]


def serve():
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    # Otherwise a response's body can wait 40 ms for the acknowledgment of its headers.
    WSGIRequestHandler.disable_nagle_algorithm = True
    host, port = sys.argv[1].split(":")
    make_server(host, int(port), app, threaded=True).serve_forever()
