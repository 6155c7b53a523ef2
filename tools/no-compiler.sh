#!/usr/bin/env bash
# Takes the place of a C compiler and an archiver in tools/check-portability.sh. It creates each output as an empty file.
previous=
for argument; do
    case $previous,$argument in
        *,-E) echo '"clang"' ;;
        -o,* | cq*,*.a | cq*,*.lib) : > "$argument" ;;
        *,-Fo*) : > "${argument#-Fo}" ;;
        *,-out:*) : > "${argument#-out:}" ;;
    esac
    previous=$argument
done
