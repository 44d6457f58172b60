//! Titles, from which client generators name their types. The names of the schemas are released, and stay.

use serde_json::{Value, json};

use super::SENT;

/// Schemas whose names do not say what they are.
pub(super) const TITLES: &[(&str, &str)] = &[
    ("AccessMade", "CreatedApiToken"),
    ("Action", "AccessAction"),
    ("Admit", "HostAdmission"),
    ("Applied", "AppliedChange"),
    ("Begin", "FirstAdministrator"),
    ("Beginning", "FirstAdministratorStatus"),
    ("Brought", "HostedCacheContribution"),
    ("Change", "ChangeQuery"),
    ("Connect", "AttachRequest"),
    ("Connected", "AttachResult"),
    ("ConsoleAt", "ConsoleAddresses"),
    ("Contents", "DiskContents"),
    ("Creation", "ClusterCreation"),
    ("CreationShown", "ClusterCreationStatus"),
    ("Decision", "AccessDecision"),
    ("Difference", "SettingsDiff"),
    ("Discover", "DiscoveryRequest"),
    ("Discovered", "DiscoveryResult"),
    ("Drain", "PortalDrain"),
    ("EndMachine", "StopVm"),
    ("Expiring", "ExpiringItem"),
    ("Fetched", "BranchDownload"),
    ("Filter", "EventFilter"),
    ("Forget", "ForgetCluster"),
    ("GuestAsk", "VmOperation"),
    ("GuestEnding", "VmStopMethod"),
    ("GuestInside", "GuestAgentInfo"),
    ("GuestMove", "MigrationProgress"),
    ("GuestMovePhase", "MigrationPhase"),
    ("GuestThen", "AfterVmStop"),
    ("GuestWaits", "QueuedMigration"),
    ("Hashed", "PublishedHashes"),
    ("Initialized", "InitializedDisk"),
    ("IsnsShown", "IsnsView"),
    ("Journey", "CompletedMigration"),
    ("KnownUnit", "AttachedLun"),
    ("Listen", "ClusterAddresses"),
    ("Listens", "BranchListener"),
    ("LunSeen", "DiscoveredLun"),
    ("MachinePlace", "VmDestination"),
    ("MachineView", "VmView"),
    ("MoveWay", "MigrationOptions"),
    ("NewAccess", "NewApiToken"),
    ("NewCard", "NewNic"),
    ("NewVisitor", "NewContentAccount"),
    ("News", "EventStreamMessage"),
    ("NodeRoom", "NodeCapacity"),
    ("NodeWish", "NodeAvailability"),
    ("OwnAccess", "NewPersonalToken"),
    ("PolicyShown", "PolicyStatus"),
    ("Proof", "ChapLogin"),
    ("Published", "ContentToHash"),
    ("Purpose", "BranchListenerPurpose"),
    ("Reached", "ResourceState"),
    ("Rescanned", "RescannedDisk"),
    ("ReservationsBy", "ReservationIdentity"),
    ("SeenLun", "PresentedLun"),
    ("Sensitivity", "HeartbeatTimeout"),
    ("SettingsShown", "SettingsView"),
    ("TokenMade", "HostToken"),
    ("Trouble", "BranchProblem"),
    ("UnderPassphrase", "ExportPassphrase"),
    ("UserMade", "CreatedUser"),
    ("VirtualCard", "VirtualNic"),
    ("Visitor", "AccessTest"),
    ("Way", "AttachMethod"),
    ("WayReport", "AttachMethodStatus"),
    ("Which", "LunSelection"),
    ("Zeroing", "WipeExtent"),
];

/// Gives each schema a title, and each of its variants one that ends with the variant's tag.
pub(super) fn add(schemas: &mut Value) {
    for (name, schema) in schemas.as_object_mut().into_iter().flatten() {
        let (name, suffix) = name
            .strip_suffix(SENT)
            .map_or((name.as_str(), ""), |name| (name, "Input"));
        let title = TITLES
            .iter()
            .find(|(known, _)| *known == name)
            .map_or(name, |(_, title)| title);
        let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut);
        for variant in variants.into_iter().flatten() {
            if let Some(tag) = tag(variant) {
                variant["title"] = json!(format!("{title}{tag}{suffix}"));
            }
        }
        schema["title"] = json!(format!("{title}{suffix}"));
    }
}

/// A variant's constant field or only field, in camel case.
fn tag(variant: &Value) -> Option<String> {
    let fields = variant.get("properties")?.as_object()?;
    let only = fields.keys().next().filter(|_| fields.len() == 1);
    let tag = fields
        .values()
        .find_map(|field| field["const"].as_str())
        .or_else(|| only.map(String::as_str))?;
    let words = tag
        .split(['-', '_'])
        .filter_map(|word| word.split_at_checked(1));
    Some(
        words
            .map(|(first, rest)| first.to_uppercase() + rest)
            .collect(),
    )
}
