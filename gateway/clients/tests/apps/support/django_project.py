"""What the Django projects have in common. `django.mjs` starts them in an empty folder."""

import os
import secrets
import sys
from datetime import timedelta
from pathlib import Path

import django
from django.conf import settings
from django.core.management import call_command
from django.http import HttpResponse
from django.urls import path
from django.views import static

LIFETIME = timedelta(seconds=int(os.environ["LIFETIME"]))
IDLE = timedelta(seconds=int(os.environ["IDLE"] or 0))
DAY = timedelta(days=1)


def record(event):
    with open(os.environ["EVENTS"], "a") as events:
        events.write(f"{event}\n")


def configure(apps, **more):
    processors = [
        "django.contrib.auth.context_processors.auth",
        "django.contrib.messages.context_processors.messages",
        "django.template.context_processors.request",
    ]
    settings.configure(
        ALLOWED_HOSTS=["localhost"],
        DATABASES={
            "default": {
                "ENGINE": "django.db.backends.sqlite3",
                "NAME": "db.sqlite3",
                # Requests take turns, so two concurrent refreshes cannot both spend one token.
                "ATOMIC_REQUESTS": True,
                "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 30, "init_command": "PRAGMA synchronous=OFF"},
            }
        },
        INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", *apps],
        LANGUAGE_CODE=os.environ["SITE_LANGUAGE"],
        LOGGING={
            "version": 1,
            "handlers": {"errors": {"class": "logging.StreamHandler", "level": "ERROR"}},
            "loggers": {"django": {"handlers": ["errors"]}, "django.server": {"handlers": ["errors"]}},
        },
        MIDDLEWARE=[
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            *more.pop("middleware", []),
        ],
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
        ROOT_URLCONF="__main__",
        SECRET_KEY=secrets.token_hex(),
        STATIC_URL="/static/",
        TEMPLATES=[
            {
                "BACKEND": "django.template.backends.django.DjangoTemplates",
                "APP_DIRS": True,
                "OPTIONS": {"context_processors": processors},
            }
        ],
        **more,
    )
    django.setup()
    call_command("migrate", verbosity=0)
    from django.contrib.auth.models import User

    name, password = os.environ["ACCOUNT"].split(":")
    User.objects.create_superuser(name, password=password)


def page_urls():
    return [
        path("", lambda _: HttpResponse(Path("index.html").read_text())),
        path("lib/<path:path>", static.serve, {"document_root": os.environ["SCRIPTS"]}),
    ]


def end_sessions(_):
    from django.apps import apps

    for model in apps.get_models():
        if model.__name__ in ("Session", "RefreshToken", "AccessToken"):
            model.objects.all().delete()
        elif model.__name__ == "OutstandingToken":
            for token in model.objects.all():
                apps.get_model("token_blacklist", "BlacklistedToken").objects.get_or_create(token=token)
    return HttpResponse()


def serve():
    from django.contrib.staticfiles.handlers import StaticFilesHandler
    from django.core.servers import basehttp

    sys.modules["__main__"].urlpatterns.append(path("end-sessions", end_sessions))
    # Otherwise each response on a reused connection waits 40 ms for an acknowledgment.
    basehttp.WSGIRequestHandler.disable_nagle_algorithm = True
    host, port = sys.argv[1].split(":")
    basehttp.run(host, int(port), StaticFilesHandler(basehttp.get_internal_wsgi_application()), threading=True)
