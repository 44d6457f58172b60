//! Harnesses: each takes any bytes and must not panic, loop, or break what it asserts.
//!
//! libFuzzer calls them through `fuzz_targets/`; the tests below replay the committed corpora with
//! the stable compiler and nothing installed.
//!
//! | harness | reads | holds besides "no panic" |
//! |---|---|---|
//! | [`pdu`] | the byte stream of an initiator | memory and tasks within the engine's own limits |
//! | [`initiator`](fn@initiator) | what a target sends, and when | each request ends once and in time; reads are whole, and right under digests; output is bounded |
//! | [`text`] | a login or text segment | what was parsed is inside the input and writes back |
//! | [`cdb`] | commands with parameter lists | disk steps inside the device and the data-out, and no write of a reader; an end within a bound |
//! | [`session`](fn@session) | steps of three initiators, login to logout, with nonsense between | each answer, and the disk, are those of a model |
//! | [`connections`](fn@connections) | steps of one session whose connections overtake each other, lose PDUs and are lost | commands begin once and in order; data are their own; an aborted one is not answered; all end once the trouble stops |
//! | [`copy`] | lists of EXTENDED COPY and of tokens | as `cdb` |
//! | [`beside`] | the document beside a device, and its key | what was read writes back; an erasure has an end; a unit with it answers |
//! | [`chap`] | CHAP values | a decoded value encodes to something that decodes to it |
//! | [`isns`](fn@isns) | what an iSNS server answers | no more is kept than the limit |
//! | [`journal`](fn@journal) | the journal of atomic writes | old contents come back where the journal says so, once, and nowhere else |
//! | [`members`](fn@members) | what hosts of a cluster say to each other | commands leave a state that outlives its image, and a plan that fits it |
//! | [`peerdist`](fn@peerdist) | messages of the branch cache: content information, retrieval, offers, headers, hashes of files, keys | what was read writes back; ranges are covered by blocks |
//! | [`discovery`] | datagrams that look for segments | what was read writes back; an answer speaks of what was asked |
//! | [`smb_server`](fn@smb_server) | SMB messages before logon and in a signed session | output is whole, bounded, protected frames; no path leaves the share |
//! | [`smb_rpc`] | DCE/RPC requests to `srvsvc` | an RPC error ends only the pipe |
//! | [`smb_logon`](fn@smb_logon) | SPNEGO, NTLM and Kerberos tokens | |
//! | [`smb_ticket`] | decrypted tickets, authenticators and PACs; keytabs | |
//! | [`machine`](fn@machine) | what QEMU says; definitions of machines | no word of a definition tells QEMU more than it stands for |
//! | [`nbd`] | the byte stream of an NBD client | requests inside the disk, in whole blocks; short answers |
//! | [`virtqueue`](fn@virtqueue) | the descriptors and buffers of a vhost-user client | valid requests are inside the disk, in whole blocks, and in shared memory |
//! | [`settings`](fn@settings) | a settings document | a document that is accepted survives writing and reading |
//! | `reservations` | PERSISTENT RESERVE OUT, as the reference model in `scsi`'s tests knows it | status, reports, attentions and access are the model's; replayed there |
//! | [`trace`](fn@trace) | a capture file | no line moves the cursor; no more PDUs than there are bytes for |
//!
//! No harness runs the service around the engines (crate `target`: shards, access rules, the eraser), which has threads and
//! sockets: `session` and `connections` bring a small one of their own.

#![forbid(unsafe_code)]

mod block_server;
mod branch_cache;
mod capture;
mod command;
mod connection;
mod connections;
mod host;
mod isns;
mod journal;
mod lists;
mod machine;
mod members;
mod session;
mod smb_logon;
mod smb_server;
mod values;
mod virtqueue;

pub use block_server::nbd;
pub use branch_cache::{discovery, peerdist};
pub use capture::trace;
pub use command::cdb;
pub use connection::pdu;
pub use connections::connections;
pub use isns::isns;
pub use journal::journal;
pub use lists::{beside, copy};
pub use machine::machine;
pub use members::members;
pub use session::session;
pub use smb_logon::{smb_logon, smb_ticket};
pub use smb_server::{smb_rpc, smb_server};
pub use values::{chap, settings, text};
pub use virtqueue::virtqueue;

/// What a target sends to an initiator over several paths.
pub fn initiator(data: &[u8]) {
    let _ = host::drive(data);
}

#[cfg(test)]
mod replay {
    use std::fs;
    use std::path::{Path, PathBuf};

    /// Where the seeds of a target lie.
    fn corpus(target: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("corpus")
            .join(target)
    }

    fn replay(name: &str, harness: fn(&[u8])) {
        let directory = corpus(name);
        let mut count = 0;
        for entry in fs::read_dir(&directory).expect("the corpus is committed") {
            let path = entry.expect("a readable directory").path();
            println!("{}", path.display());
            let data = fs::read(&path).expect("a readable file");
            harness(&data);
            // Every prefix of a short input as well: the cheapest mutation, and the one TCP makes.
            for end in 0..data.len().min(300) {
                harness(&data[..end]);
            }
            count += 1;
        }
        assert!(count >= 5, "{count} files in {}", directory.display());
        replay_found(name, harness);
    }

    /// Inputs that hours of fuzzing have found, each behind its length: `xtask/src/found.rs` writes them.
    fn replay_found(name: &str, harness: fn(&[u8])) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("found")
            .join(name);
        let bytes = fs::read(path).unwrap_or_default();
        let mut rest = &bytes[..];
        while let Some((length, after)) = rest.split_first_chunk() {
            let length = u32::from_be_bytes(*length) as usize;
            harness(&after[..length]);
            rest = &after[length..];
        }
    }

    /// The same for a target whose seeds its parsers take, but for those that are called odd.
    fn replay_understood(name: &str, harness: fn(&[u8]), understood: fn(&[u8]) -> bool) {
        replay(name, harness);
        for entry in fs::read_dir(corpus(name)).expect("the corpus is committed") {
            let path = entry.expect("a readable directory").path();
            let data = fs::read(&path).expect("a readable file");
            let seed = path.file_name().unwrap_or_default().to_string_lossy();
            let is_fine = seed.starts_with("odd-") || understood(&data);
            assert!(is_fine, "{name}/{seed} is not understood");
        }
    }

    #[test]
    fn pdu() {
        replay("pdu", super::pdu);
    }

    #[test]
    fn trace() {
        replay("trace", super::trace);
    }

    #[test]
    fn initiator() {
        replay("initiator", super::initiator);
    }

    #[test]
    fn seeds_of_the_initiator_bring_data() {
        let directory = corpus("initiator");
        for name in ["load", "digests", "two-paths", "in-pieces"] {
            let data = fs::read(directory.join(name)).expect("the seed is committed");
            let well = super::host::drive(&data);
            assert!(well >= 4, "{name}: {well} requests were answered well");
        }
    }

    #[test]
    fn seeds_open_the_full_feature_phase() {
        // Else the corpus would stop at the login, and nobody would notice.
        for name in [
            "login",
            "login-straight",
            "login-in-pieces",
            "login-chap",
            "login-mutual",
            "login-long-answer",
            "commands-digested",
            "text-in-pieces",
            "commands",
            "commands-digests",
            "discovery",
        ] {
            let path = corpus("pdu").join(name);
            let data = fs::read(&path).expect("the corpus is committed");
            let asked = crate::connection::drive(&data);
            let asked = asked.unwrap_or_else(|| panic!("{name} does not log in"));
            assert!(
                asked > 0 || name.starts_with("login"),
                "{name} asks nothing"
            );
        }
    }

    #[test]
    fn session() {
        replay("session", super::session);
        // Else the steps would go past the commands, and nobody would notice.
        let directory = corpus("session");
        for name in ["reads-writes", "reservations", "held-back", "everything"] {
            let data = fs::read(directory.join(name)).expect("the seed is committed");
            let well = super::session::drive(&data);
            assert!(well >= 6, "{name}: {well} commands were answered well");
        }
    }

    #[test]
    fn copy() {
        replay("copy", super::copy);
        // Else the lists would be refused, and nobody would notice.
        for (name, lists) in [
            ("short-list", 1),
            ("long-list", 1),
            ("zeros", 1),
            ("use-token", 2),
            ("there-and-back", 3),
            ("thick", 3),
            ("reader", 0),
        ] {
            let data = fs::read(corpus("copy").join(name)).expect("the seed is committed");
            assert_eq!(super::lists::copied(&data), lists, "lists of {name}");
        }
    }

    #[test]
    fn beside() {
        replay_understood("beside", super::beside, super::lists::understood);
    }

    #[test]
    fn isns() {
        replay_understood("isns", super::isns, super::isns::understood);
    }

    #[test]
    fn journal() {
        replay("journal", super::journal);
        // Else the records would not be understood, and nobody would notice.
        for name in ["whole", "half", "overlapping"] {
            let data = fs::read(corpus("journal").join(name)).expect("the seed is committed");
            let well = super::journal::taken_back(&data);
            assert!(well >= 8, "{name} takes little back");
        }
    }

    #[test]
    fn connections() {
        replay("connections", super::connections);
        // Else no command would come to its end, and nobody would notice.
        for entry in fs::read_dir(corpus("connections")).expect("the corpus is committed") {
            let path = entry.expect("a readable directory").path();
            let well = crate::connections::drive(&fs::read(&path).expect("a readable file"));
            assert!(well >= 2, "{}: {well} commands end well", path.display());
        }
    }

    #[test]
    fn members() {
        replay("members", super::members);
        let directory = corpus("members");
        for name in ["command-role", "command-change", "command-each"] {
            let data = fs::read(directory.join(name)).expect("the seed is committed");
            assert!(
                super::members::command(&data[1..]),
                "{name} is not understood"
            );
        }
    }

    #[test]
    fn nbd() {
        replay("nbd", super::nbd);
        // Else the corpus would stop at the handshake, and nobody would notice.
        let path = corpus("nbd").join("requests");
        let data = fs::read(&path).expect("the corpus is committed");
        assert!(
            crate::block_server::drive(&data) >= 6,
            "few requests come out"
        );
    }

    #[test]
    fn virtqueue() {
        let is_valid = |data: &[u8]| crate::virtqueue::drive(data) > 0;
        replay_understood("virtqueue", super::virtqueue, is_valid);
    }

    #[test]
    fn peerdist() {
        replay_understood("peerdist", super::peerdist, super::branch_cache::message);
    }

    #[test]
    fn discovery() {
        replay_understood("discovery", super::discovery, super::branch_cache::datagram);
    }

    #[test]
    fn smb_server() {
        replay("smb_server", super::smb_server);
    }

    #[test]
    fn smb_rpc() {
        replay("smb_rpc", super::smb_rpc);
    }

    #[test]
    fn smb_logon() {
        replay("smb_logon", super::smb_logon);
    }

    #[test]
    fn smb_ticket() {
        replay("smb_ticket", super::smb_ticket);
    }

    #[test]
    fn machine() {
        replay_understood("machine", super::machine, super::machine::understood);
    }

    #[test]
    fn text() {
        replay("text", super::text);
    }

    #[test]
    fn cdb() {
        replay("cdb", super::cdb);
        // Else what lies behind these would not be reached, and nobody would notice.
        for (name, commands) in [("equipped", 9), ("groups", 4), ("long", 5), ("disc", 3)] {
            let data = fs::read(corpus("cdb").join(name)).expect("the seed is committed");
            assert_eq!(super::command::commanded(&data), commands, "of {name}");
        }
    }

    #[test]
    fn chap() {
        replay("chap", super::chap);
    }

    #[test]
    fn settings() {
        replay("settings", super::settings);
    }
}
