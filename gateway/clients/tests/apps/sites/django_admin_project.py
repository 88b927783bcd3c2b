"""The server of `django-admin.mjs`."""

from django.urls import path
from django_project import IDLE, LIFETIME, configure, record, serve

configure(
    ["django.contrib.admin", "django.contrib.messages", "django.contrib.staticfiles"],
    middleware=["django.middleware.csrf.CsrfViewMiddleware", "django.contrib.messages.middleware.MessageMiddleware"],
    SESSION_COOKIE_AGE=(IDLE or LIFETIME).seconds,
    SESSION_SAVE_EVERY_REQUEST=True,
)


def urls():
    from django.contrib import admin
    from django.contrib.auth.admin import GroupAdmin
    from django.contrib.auth.models import Group
    from django.contrib.auth.signals import user_logged_in

    class CountingAdmin(GroupAdmin):
        # A group's name is unique, so the database would hide a second request.
        def add_view(self, request, *more):
            if request.method == "POST":
                record(f"write {request.POST['name']}")
            return super().add_view(request, *more)

    user_logged_in.connect(lambda **_: record("login"), weak=False)
    admin.site.unregister(Group)
    admin.site.register(Group, CountingAdmin)
    return [path("admin/", admin.site.urls)]


urlpatterns = urls()
serve()
