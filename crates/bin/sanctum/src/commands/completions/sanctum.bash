# Completes the commands and options of sanctum, and the names of targets, devices and other objects.
_sanctum() {
    mapfile -t COMPREPLY < <(SANCTUM_COMPLETE=bash sanctum "${COMP_LINE:0:COMP_POINT}" "$2" 2>/dev/null)
    if [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == */ ]]; then
        compopt -o nospace 2>/dev/null
    fi
    return 0
}
complete -F _sanctum sanctum
