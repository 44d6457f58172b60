"""Our initiator against a scripted target: what a target may ask for, and every lie that one may tell.

`target` is a small target of our own wire code; a case replaces its behaviour at any point. `driver` runs the process
under test (crates/host/initiator/examples/lun.rs).
"""
