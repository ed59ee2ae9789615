#!/bin/sh
# preprocess.sh CLANG ARGUMENTS...: preprocesses each C file among the arguments on its own.
# For several files, clang would start itself again, which it can't do when it is only unpacked.
set -eu

files=
for argument; do
    shift
    case $argument in
        *.c) files="$files $argument" ;;
        *) set -- "$@" "$argument" ;;
    esac
done

[ -n "$files" ] || exec "$@" -E
for file in $files; do
    "$@" -E "$file"
done
