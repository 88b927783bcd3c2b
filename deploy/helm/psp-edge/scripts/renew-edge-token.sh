#!/bin/sh
# Keeps a join token for edges in a secret. Edges cannot ask for one themselves: they must not reach the admin port.
#
# A token admits 10,000 edges and no other node, for 30 days. It is replaced after 3 days: so at most 11 of the
# cluster's 64 tokens are these, and this job may fail for 27 days before new edges are refused. It is also replaced
# if it is revoked, or if the nodes have another authority.
# shellcheck source=common.sh
. /etc/pspd/chart/common.sh

secret=/api/v1/namespaces/$(cat $account/namespace)/secrets/$TOKEN_SECRET
now=$(date +%s)

stored=$(kubernetes GET "$secret" --fail)
renew_at=$(printf %s "$stored" | jq -r '.data["renew-at"] // "" | @base64d')
made_by=$(printf %s "$stored" | jq -r '.data.cluster // "" | @base64d')
stored_id=$(printf %s "$stored" | jq -r '.data.id // "" | @base64d')
stored_issuer=$(printf %s "$stored" | jq -r '.data.issuer // "" | @base64d')

# The job's deadline limits the wait.
until find_member && [ -n "$is_current" ]; do
    say "waiting for a ready node"
    sleep 2
done
cluster=$(from_status .cluster)
# Up to 0.9, pspd has neither route, and its tokens have no id.
issuer=$(admin "$member" /admin/v1/credentials | jq -r '[.nodes[].admits // empty] | unique | join(" ")')
listed_id=$(admin "$member" /admin/v1/join-tokens | jq -r --arg id "$stored_id" '.tokens[].id | select(. == $id)')
if [ "$made_by" = "$cluster" ] && [ "$now" -lt "${renew_at:-0}" ] && [ "$stored_issuer" = "$issuer" ] &&
    [ "$stored_id" = "$listed_id" ]; then
    say "the token is new enough"
    exit
fi

join_token "{\"role\": \"edge\", \"uses\": 10000, \"minutes\": $((30 * 24 * 60))}" >/run/pspd/token
jq --arg cluster "$cluster" --arg issuer "$issuer" --arg at $((now + 3 * 24 * 3600)) \
    '{stringData: {token, id: (.id // ""), cluster: $cluster, issuer: $issuer, "renew-at": $at}}' /run/pspd/token >/run/pspd/patch
kubernetes PATCH "$secret" --fail --header 'Content-Type: application/merge-patch+json' \
    --data-binary @/run/pspd/patch --output /dev/null
say "the token is renewed"
