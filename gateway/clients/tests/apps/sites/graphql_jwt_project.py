"""The server of `graphql-jwt.mjs`."""

from django.urls import path
from django_project import DAY, IDLE, LIFETIME, configure, page_urls, record, serve

configure(
    ["graphene_django", "graphql_jwt.refresh_token"],
    AUTHENTICATION_BACKENDS=["graphql_jwt.backends.JSONWebTokenBackend", "django.contrib.auth.backends.ModelBackend"],
    GRAPHENE={"MIDDLEWARE": ["graphql_jwt.middleware.JSONWebTokenMiddleware"]},
    GRAPHQL_JWT={
        "JWT_EXPIRATION_DELTA": LIFETIME,
        "JWT_LONG_RUNNING_REFRESH_TOKEN": True,
        "JWT_REFRESH_EXPIRATION_DELTA": IDLE or DAY,
        "JWT_VERIFY_EXPIRATION": True,
    },
)


def urls():
    import graphene
    import graphql_jwt
    from graphene_django.views import GraphQLView
    from graphql_jwt.decorators import login_required
    from graphql_jwt.refresh_token.signals import refresh_token_rotated
    from graphql_jwt.signals import token_issued

    token_issued.connect(lambda **_: record("login"), weak=False)
    refresh_token_rotated.connect(lambda request, refresh_token, **_: refresh_token.revoke(request), weak=False)

    @login_required
    def read(_, info):
        return []

    @login_required
    def write(_, info, id):
        record(f"write {id}")
        return True

    class Query(graphene.ObjectType):
        notes = graphene.List(graphene.String, resolver=read)

    class Mutation(graphene.ObjectType):
        token_auth = graphql_jwt.ObtainJSONWebToken.Field()
        refresh_token = graphql_jwt.Refresh.Field()
        add_note = graphene.Boolean(id=graphene.String(required=True), resolver=write)

    return [path("graphql", GraphQLView.as_view(schema=graphene.Schema(Query, Mutation)))]


urlpatterns = page_urls() + urls()
serve()
