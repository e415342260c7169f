# Reboots and updates of Debian and Ubuntu. The agent appends the name of a function, and gives the text to `sh -c`.

export DEBIAN_FRONTEND=noninteractive APT_LISTCHANGES_FRONTEND=none UCF_FORCE_CONFFOLD=1 LANGUAGE=C
BUSY=75

# Repeats a command while another program has one of apt's locks, for up to 30 minutes. apt itself can wait only for
# those of dpkg, and its exit code does not tell a lock from other errors.
patiently() {
    errors=$(mktemp) || exit
    tries=0
    while :; do
        "$@" 2>"$errors"
        status=$?
        [ $status != 0 ] || break
        # A package's script that calls apt finds the lock of this very command.
        ! grep -q '^dpkg: error processing' "$errors" || break
        grep -Eq '^E: Could not get lock|^dpkg: error: .*locked by another process' "$errors" || break
        tries=$((tries + 1))
        [ $tries != 1 ] || echo 'waiting for another apt' >&2
        [ $tries != 600 ] || { status=$BUSY; break; }
        sleep 3
    done
    cat "$errors" >&2
    rm -f "$errors"
    [ $status != $BUSY ] || exit $BUSY
    return $status
}

refresh() {
    patiently apt-get -qq -o APT::Update::Error-Mode=any update
}

# apt says which kernels are unneeded. dpkg removes them, because it never takes another package along.
remove_old_kernels() {
    old=$(apt-get -s -f autoremove | awk '$1 == "Remv" || $1 == "Purg" { print $2 }' |
        grep -E '^(linux(-.*)?|.*-modules|.*-kernel)-[0-9]+\.[0-9]+\.[0-9]+' | grep -vF -- "-$(uname -r)")
    # shellcheck disable=SC2086 # one word for each package
    [ -z "$old" ] || patiently dpkg --purge $old
}

list_updates() {
    refresh && plan=$(apt-get -s -f upgrade --with-new-pkgs) && echo "$plan" | awk '$1 == "Inst" { print $2 }'
}

install_updates() {
    # This finishes an interrupted run. If /boot is full it fails, and the last step tries again.
    patiently dpkg --force-confdef --force-confold --configure -a
    refresh || exit
    # Kernels go before the upgrade, which needs their room. The one that it supersedes stays as a way back.
    remove_old_kernels
    patiently apt-get -y -f --no-remove -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold \
        upgrade --with-new-pkgs
}

reboot_machine() {
    # Only the lock matters: a machine with broken packages may reboot.
    # So may one whose disk is too full for a temporary file.
    ! command -v apt-get >/dev/null || (patiently apt-get -qq check) || [ $? != $BUSY ] || exit $BUSY
    exec systemctl reboot
}
