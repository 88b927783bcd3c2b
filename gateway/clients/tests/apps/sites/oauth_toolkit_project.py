"""The server of `oauth-toolkit.mjs`."""

from django.http import JsonResponse
from django.urls import include, path
from django_project import LIFETIME, configure, page_urls, record, serve

configure(
    ["oauth2_provider"],
    OAUTH2_PROVIDER={
        "ACCESS_TOKEN_EXPIRE_SECONDS": LIFETIME.seconds,
        "REFRESH_TOKEN_REUSE_PROTECTION": True,
        "ROTATE_REFRESH_TOKEN": True,
    },
)


def urls():
    from oauth2_provider.models import Application
    from oauth2_provider.oauth2_backends import get_oauthlib_core
    from oauth2_provider.signals import app_authorized

    Application.objects.create(client_id="notes", client_type="public", authorization_grant_type="password")

    def count_login(request, **_):
        if request.POST["grant_type"] == "password":
            record("login")

    app_authorized.connect(count_login, weak=False)

    def notes(request):
        is_valid, _ = get_oauthlib_core().verify_request(request, scopes=[])
        if not is_valid:
            return JsonResponse({"error": "invalid_token"}, status=401)
        if request.method == "POST":
            record(f"write {request.GET['id']}")
        return JsonResponse({})

    return [path("o/", include("oauth2_provider.urls")), path("api/notes", notes)]


urlpatterns = page_urls() + urls()
serve()
