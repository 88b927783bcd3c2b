# Stands in for the tools that need other machines or root. Each machine is a folder in $MACHINES, named after its
# address. Its commands run in that folder, and reader.py makes their system paths relative.
set -eo pipefail

ssh() (
    [ "$1" != -t ] || shift
    cd "$MACHINES/$1"
    shift
    # Like a real login, this has none of the workstation's settings.
    unset "${!PSP_@}" "${!AWS_@}"
    umask 022
    bash -c "$*"
)

scp() { cp "$1" "$2" "$MACHINES/${3/://}"; }

sudo() {
    [ "$1" != -u ] || shift 2
    "$@"
}

# Keeps the mode, and drops the owner and the group.
install() {
    while [ "$1" = -o ] || [ "$1" = -g ]; do shift 2; done
    command install "$@"
}

systemctl() {
    case $* in
        'start pspd' | 'enable --now pspd')
            # The node holds the lock until it exits.
            flock --no-fork running pspd serve --config etc/pspd/pspd.toml >>pspd.log 2>&1 &
            echo $! >pid
            ;;
        'stop pspd' | 'disable --now pspd') kill "$(cat pid)" && flock running true ;;
        'kill --signal=KILL pspd') kill -KILL "$(cat pid)" && flock running true ;;
        'restart pspd') systemctl stop pspd && systemctl start pspd ;;
        *) echo "systemctl $*: add this command to machines.bash" >&2 && return 2 ;;
    esac
}
