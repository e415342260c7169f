#!/bin/sh
# nginx does not watch its configuration, so this reloads it when the routes change.
seen=$(cksum <"$MUSTER_ROUTES_DIR/nginx.conf")
while sleep 1; do
    now=$(cksum <"$MUSTER_ROUTES_DIR/nginx.conf")
    [ "$now" = "$seen" ] || { nginx -s reload && seen=$now; }
done &
exec nginx -g 'daemon off;'
