//! Example bodies of the common requests.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::operations::table::{
    self, backups, certificate, cluster_pools, outgoing, snapshots, vm_backups, vm_snapshots,
};
use crate::operations::{Operation, Row};

fn example<P, Q, B: DeserializeOwned, A>(
    row: &Row<P, Q, (B,), A>,
    body: Value,
) -> (Operation, Value) {
    debug_assert_eq!(
        B::deserialize(&body).err().map(|error| error.to_string()),
        None,
        "{body}"
    );
    (row.operation, body)
}

pub(super) fn all() -> Vec<(Operation, Value)> {
    let gib = 1_u64 << 30;
    vec![
        example(
            &table::create_lun(),
            json!({
                "device": {"name": "data", "backing": {"kind": "image", "size": gib}},
                "target": "iqn.2026-11.com.example:data", "new_target": {}, "networks": ["10.0.2.0/23"],
            }),
        ),
        example(&table::change_device(), json!({"size": 2 * gib})),
        example(
            &snapshots::add_snapshot(),
            json!({"devices": ["data"], "name": "before-update"}),
        ),
        example(&backups::run_backup(), json!({"devices": ["data"]})),
        example(
            &cluster_pools::create_vm(),
            json!({
                "machine": {"name": "mail", "processors": 2, "memory": 4096, "cards": [{"bridge": "br0"}]},
                "new_disks": [40 * gib], "os": "linux",
            }),
        ),
        example(
            &vm_snapshots::add_vm_snapshot(),
            json!({"name": "before-update"}),
        ),
        example(&vm_backups::back_up_vm(), json!({"repository": "nas"})),
        example(&table::move_role(), json!({"to": "node2"})),
        example(
            &table::add_token(),
            json!({"name": "monitoring", "role": "viewer"}),
        ),
        example(
            &outgoing::change_outgoing(),
            json!({"proxy": "http://proxy.example.com:3128", "no_proxy": ["example.com"]}),
        ),
        example(
            &certificate::request_certificate(),
            json!({"names": ["site.example.com"]}),
        ),
    ]
}
