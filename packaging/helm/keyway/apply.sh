#!/bin/sh
# The hook before and after an upgrade or a rollback: apply.sh GROUPS PATTERN
# The variables describe the wanted revision and the installed one. Chart 0.2.0 only has DASHBOARD_SETTINGS.
groups=$1 pattern=$2

# apply ATTEMPTS [OPTION]
apply() {
    attempts=$1
    shift
    until echo "$groups" | keyway admin apply - --yes --within "$pattern" "$@"; do
        attempts=$((attempts - 1))
        [ "$attempts" -gt 0 ] || exit 1
        sleep 2
    done
}

if [ "$INSTALLED_REVISION" = "$WANTED_REVISION" ]; then
    # New pods may need minutes to start.
    [ "$WANTED_GROUPS" -eq 0 ] || apply 300
elif [ -z "$DASHBOARD_SETTINGS" ]; then
    echo 'nothing is installed yet'
elif [ -n "$INSTALLED_REVISION" ] && [ "$INSTALLED_GROUPS" -le "$WANTED_GROUPS" ] && [ "$INSTALLED_SERVERS" -le "$WANTED_SERVERS" ]; then
    # No question for the dashboard, which this revision may have to repair.
    echo 'no server is removed'
else
    apply 8 --no-add
fi
