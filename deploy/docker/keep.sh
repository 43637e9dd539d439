#!/bin/sh
# Usage: keep PROGRAM ARGUMENTS…
# Restarts a killed worker daemon, so that the container and its slots keep running. If the daemon exits or is asked to
# stop, this script exits with the same code. Other commands run once.

case " $* " in
    *" worker "* | *" node "*) ;;
    *) exec "$@" ;;
esac

# A trap can run right after the program starts, before any assignment, so the traps read `$!`.
told=
tell() {
    told=$1
    # A terminal already sends Ctrl-C to the program; forwarding it would force a shutdown.
    if [ "$1" != INT ] || [ ! -t 0 ]; then kill -s "$1" "$!"; fi
}
trap 'tell TERM' TERM
trap 'tell INT' INT
# SIGHUP reloads the daemon's TLS files and does not stop it.
trap 'kill -s HUP "$!" 2>/dev/null' HUP

# A background process would otherwise lose stdin.
exec 3<&0
while :; do
    "$@" <&3 3<&- &
    program=$!
    wait "$program"
    code=$?
    # A signal interrupts `wait` while the program may still be running.
    while kill -0 "$program" 2>/dev/null; do
        wait "$program"
        code=$?
    done
    if [ -n "$told" ] || [ "$code" -le 128 ]; then exit "$code"; fi
    echo "keep: $1 was killed by signal $((code - 128)); restarting it" >&2
    sleep 1
    if [ -n "$told" ]; then exit "$code"; fi
done
