#!/bin/sh
# Runs runc without limits of huge pages and without a lower OOM score, which test machines may not allow. Unlike
# containerd, CRI-O has no settings for this.
set -e
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
previous=
for argument; do
    if [ "$previous" = --bundle ]; then
        edited=$(jq 'del(.linux.resources.hugepageLimits, (.process.oomScoreAdj | select(. < 0)))' "$argument/config.json")
        printf '%s' "$edited" >"$argument/config.json"
    fi
    previous=$argument
done
exec runc "$@"
