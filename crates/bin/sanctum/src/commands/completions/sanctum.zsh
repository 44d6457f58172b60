#compdef sanctum
# Completes the commands and options of sanctum, and the names of targets, devices and other objects.
_sanctum() {
    local -a found directories
    found=(${(f)"$(SANCTUM_COMPLETE=zsh sanctum "${words[1,CURRENT-1]} $PREFIX" 2>/dev/null)"})
    directories=(${(M)found:#*/})
    found=(${found:#*/})
    compadd -S '' -a directories
    _describe sanctum found || (( $#directories ))
}
if [[ $funcstack[1] == _sanctum ]]; then
    _sanctum "$@"
else
    compdef _sanctum sanctum
fi
