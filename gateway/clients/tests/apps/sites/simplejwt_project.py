"""The server of `simplejwt.mjs`."""

from django.urls import path
from django_project import DAY, IDLE, LIFETIME, configure, page_urls, record, serve

configure(
    ["rest_framework", "rest_framework_simplejwt.token_blacklist"],
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": ["rest_framework_simplejwt.authentication.JWTAuthentication"],
        "DEFAULT_PERMISSION_CLASSES": ["rest_framework.permissions.IsAuthenticated"],
    },
    SIMPLE_JWT={
        "ACCESS_TOKEN_LIFETIME": LIFETIME,
        "REFRESH_TOKEN_LIFETIME": IDLE or DAY,
        "ROTATE_REFRESH_TOKENS": True,
        "BLACKLIST_AFTER_ROTATION": True,
    },
)


def urls():
    from rest_framework.decorators import api_view
    from rest_framework.response import Response
    from rest_framework_simplejwt.views import TokenObtainPairView, TokenRefreshView

    class LogIn(TokenObtainPairView):
        def post(self, request):
            response = super().post(request)
            record("login")
            return response

    @api_view(["GET", "POST"])
    def notes(request):
        if request.method == "POST":
            record(f"write {request.query_params['id']}")
        return Response([])

    return [
        path("api/token/", LogIn.as_view()),
        path("api/token/refresh/", TokenRefreshView.as_view()),
        path("api/notes", notes),
    ]


urlpatterns = page_urls() + urls()
serve()
