#!/bin/sh
# Answers resource agents in place of Pacemaker's tools, by the name that it is called by. It knows the
# names of nodes. What agents leave with it helps to choose a node for promotion, and here nothing is
# promoted: so it takes everything, and has nothing.
case ${0##*/}:${1-} in
crm_node:-l | crm_node:--list)
    number=0
    for node in $SANCTUM_NODES; do
        number=$((number + 1))
        echo "$number $node member"
    done
    exit 0
    ;;
crm_node:-p | crm_node:--partition) echo "$SANCTUM_NODES" && exit 0 ;;
crm_node:-q | crm_node:--quorum) echo 1 && exit 0 ;;
crm_node:*) echo "$SANCTUM_NODE" && exit 0 ;;
esac
for word; do
    case $word in
    -v | -U | -B | -D | --update* | --delete | --attr-value*) exit 0 ;;
    esac
done
exit 105 # what those tools say of something that is not there
