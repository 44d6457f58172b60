# Completes the commands and options of sanctum, and the names of targets, devices and other objects.
function __sanctum_complete
    set --local line (commandline --current-process --cut-at-cursor)
    SANCTUM_COMPLETE=fish sanctum "$line" 2>/dev/null
end
complete --command sanctum --no-files --arguments '(__sanctum_complete)'
