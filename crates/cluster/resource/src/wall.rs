//! The node's network, closed to the QEMUs of virtual machines.
//!
//! A guest that has taken its QEMU over would reach whatever a program of the node reaches. QEMU itself begins few
//! connections: to SANs where it logs in itself, and to the node that its machine moves to. It takes one while its machine comes
//! here, at a port for that. So the kernel's packet filter lets its user begin and take these and no others, and send nothing but
//! TCP. Only what begins or takes a connection is looked at: those that there are go on, whatever becomes of the rules. What a
//! guest sends through its network cards does not pass here.
//!
//! There is one table with a chain for each machine, so that a packet of any other program costs one look-up. Whoever sets all
//! rules of the node anew takes it away, and the next thorough look puts it back.

use std::net::SocketAddr;
use std::time::Duration;

use vm::limits::MOVE_PORTS;

use crate::host::Shared;
use crate::machine::Guest;
use crate::tool::Tool;
use crate::user::User;
use crate::{Trouble, limits, passed};

/// The table; nobody else has one of this name.
const TABLE: [&str; 2] = ["inet", "sanctum_machines"];

/// What a QEMU may do besides for a move.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Gate {
    /// Nothing: its machine stays.
    Closed,
    /// Connect to where its machine is about to move.
    To(SocketAddr),
    /// Be connected to: its machine comes here.
    Here,
}

impl Guest<'_> {
    /// Lets its QEMU have the connections that it needs. People are told where that cannot be done; the machine runs all the same.
    pub(crate) async fn enclose(self, host: &Shared, gate: Gate) {
        if let Err(error) = self.wall(host, gate).await {
            tracing::warn!(place = %self.place, %error, "its QEMU reaches the node's network like any program");
        }
    }

    /// Encloses one that has just been started, and notes that this was done to its end.
    pub(crate) async fn enclose_first(self, host: &Shared, gate: Gate) -> Result<(), Trouble> {
        let first = host.family(self.place).first();
        self.enclose(host, gate).await;
        host.records
            .add(self.place, |record| record.enclosed = first)
    }

    /// Encloses one that was there already, where its start was given up before that was done. Mostly it is noted that it was: a
    /// guest that comes here may stand still until this returns, and a look at the packet filter takes time.
    pub(crate) async fn enclose_late(self, host: &Shared, gate: Gate) -> Result<(), Trouble> {
        let first = host.family(self.place).first();
        let record = host.records.get(self.place);
        if record.is_some_and(|record| record.enclosed == first) {
            return Ok(());
        }
        if listed(self.user()).await.is_none() {
            self.enclose(host, gate).await;
        }
        host.records
            .add(self.place, |record| record.enclosed = first)
    }

    /// Encloses one whose machine runs here: where somebody has taken its part away, or it has come here and could be connected
    /// to until now. While it came that would have taken time from its guest.
    pub(crate) async fn enclose_again(self, host: &Shared) {
        let listed = listed(self.user()).await;
        if listed.is_none_or(|rules| rules.contains(TAKES)) {
            // Where it cannot be, its start has told.
            let _ = self.wall(host, Gate::Closed).await;
        }
    }

    async fn wall(self, host: &Shared, gate: Gate) -> Result<(), Trouble> {
        let ways = passed::portals(host, self.place, self.machine)?;
        raise(self.user(), &ways, gate).await
    }
}

fn chain(user: User) -> String {
    format!("user{}", user.number())
}

/// The table, and a user's part of it; where they are there already, that changes nothing.
fn there_is(user: User) -> String {
    let (table, chain, number) = (TABLE.join(" "), chain(user), user.number());
    format!(
        "add table {table}\n\
         add map {table} users {{ type uid : verdict; }}\n\
         add chain {table} output {{ type filter hook output priority 0; policy accept; }}\n\
         flush chain {table} output\n\
         add rule {table} output meta skuid vmap @users\n\
         add chain {table} {chain}\n\
         add element {table} users {{ {number} : jump {chain} }}\n"
    )
}

/// What a rule begins with by which a user takes connections.
const TAKES: &str = "tcp sport";

/// Lets a user begin connections to these alone, and what the gate adds. Those that it has go on.
async fn raise(user: User, ways: &[SocketAddr], gate: Gate) -> Result<(), Trouble> {
    let (table, chain) = (TABLE.join(" "), chain(user));
    let way = |way: &SocketAddr| {
        let family = if way.is_ipv4() { "ip" } else { "ip6" };
        let (address, port) = (way.ip(), way.port());
        format!("{family} daddr {address} tcp dport {port} accept")
    };
    let added = match gate {
        Gate::Closed => None,
        Gate::To(there) => Some(way(&there)),
        Gate::Here => {
            let (first, last) = (*MOVE_PORTS.start(), *MOVE_PORTS.end());
            let takes = "tcp flags & (syn | ack) == (syn | ack) accept";
            Some(format!("{TAKES} {first}-{last} {takes}"))
        }
    };
    // Only the first packet of each end has SYN: that of who takes the connection with ACK, the other one without.
    let rules = std::iter::once("tcp flags & syn != syn accept".to_owned())
        .chain(ways.iter().map(way))
        .chain(added)
        .chain(["drop".to_owned()]);
    let rules = rules.map(|rule| format!("add rule {table} {chain} {rule}\n"));
    let before = format!("{}flush chain {table} {chain}\n", there_is(user));
    change(before + &rules.collect::<String>(), limits::LOOK_TIME).await
}

/// Forgets a user, if it is known.
pub(crate) async fn lower(user: User) -> Result<(), Trouble> {
    let (table, chain, number) = (TABLE.join(" "), chain(user), user.number());
    let gone = format!(
        "delete element {table} users {{ {number} }}\n\
         flush chain {table} {chain}\n\
         delete chain {table} {chain}\n"
    );
    change(there_is(user) + &gone, limits::KILL_TIME).await
}

/// A user's part, as `nft` tells it; none where it is not there.
pub(crate) async fn listed(user: User) -> Option<String> {
    let tool = Tool::new("nft", "nftables").ok()?;
    let listed = tool.args(["list", "chain"]).args(TABLE).arg(chain(user));
    let said = listed.run(limits::LOOK_TIME).await.ok()?;
    Some(said.out)
}

/// All of it, or nothing.
async fn change(text: String, bound: Duration) -> Result<(), Trouble> {
    let tool = Tool::new("nft", "nftables")?.args(["-f", "-"]);
    tool.input(text.into()).run(bound).await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::{TcpListener, TcpStream};
    use std::process::{Command, Stdio};

    use cluster::model::Epoch;

    use super::*;
    use crate::testing::own_network;
    use crate::tool;

    /// Whether a user can do something with the network, within so many seconds.
    fn can(user: User, script: &str, seconds: &str) -> bool {
        let mut command = Command::new("setpriv");
        command.args(user.words(&[]));
        command.args(["timeout", seconds, "bash", "-c", script]);
        command.output().unwrap().status.success()
    }

    /// Whether somebody can connect to a user that listens at a port, within so many seconds.
    fn takes(user: User, port: u16, seconds: u64) -> bool {
        let script = "my $socket = IO::Socket::INET->new(LocalAddr => '10.9.0.1', LocalPort => $ARGV[0], Listen => 1, \
                      ReuseAddr => 1) or die; $| = 1; print \"listens\\n\"; $socket->accept;";
        let mut command = Command::new("setpriv");
        command.args(user.words(&[]));
        command.args(["perl", "-MIO::Socket::INET", "-e", script]);
        let command = command.arg(port.to_string()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut line = String::new();
        let mut said = BufReader::new(child.stdout.take().unwrap());
        said.read_line(&mut line).unwrap();
        assert_eq!(line, "listens\n");
        let at = SocketAddr::from(([10, 9, 0, 1], port));
        let connected = TcpStream::connect_timeout(&at, Duration::from_secs(seconds));
        child.kill().unwrap();
        child.wait().unwrap();
        connected.is_ok()
    }

    fn reaches(user: User, listener: &TcpListener, seconds: &str) -> bool {
        let at = listener.local_addr().unwrap();
        let script = format!("exec 3<>/dev/tcp/{}/{}", at.ip(), at.port());
        can(user, &script, seconds)
    }

    #[tokio::test]
    async fn a_machines_user_begins_what_it_needs_and_nothing_else() {
        if tool::find("nft", "").is_err() || !own_network() {
            eprintln!("skipped: a packet filter needs nft and root");
            return;
        }
        let [needed, other] = [0_u16; 2].map(|port| TcpListener::bind(("10.9.0.1", port)).unwrap());
        let [user, neighbour] = [7, 8].map(|epoch| User::of(Epoch(epoch)));
        let datagram = "echo x > /dev/udp/10.9.0.1/53";
        assert!(can(user, datagram, "20"));
        raise(neighbour, &[], Gate::Closed).await.unwrap();
        for _ in 0..2 {
            let ways = [
                needed.local_addr().unwrap(),
                "[fd00::1]:3260".parse().unwrap(),
            ];
            raise(user, &ways, Gate::Closed).await.unwrap();
        }
        assert!(reaches(user, &needed, "20"));
        assert!(!reaches(user, &other, "1") && !can(user, datagram, "20"));
        assert!(!reaches(neighbour, &needed, "1"));
        for _ in 0..2 {
            lower(user).await.unwrap();
        }
        assert!(reaches(user, &other, "20"));
        assert!(listed(user).await.is_none() && listed(neighbour).await.is_some());
    }

    #[tokio::test]
    async fn a_machines_user_takes_connections_only_while_its_machine_comes() {
        if tool::find("nft", "").is_err() || !own_network() {
            eprintln!("skipped: a packet filter needs nft and root");
            return;
        }
        let (user, port) = (User::of(Epoch(7)), *MOVE_PORTS.start());
        assert!(takes(user, port, 20));
        raise(user, &[], Gate::Here).await.unwrap();
        assert!(listed(user).await.unwrap().contains(TAKES));
        assert!(takes(user, port, 20));
        assert!(!takes(user, port - 1, 1));
        let there = TcpListener::bind("10.9.0.1:0").unwrap();
        let to = there.local_addr().unwrap();
        assert!(!reaches(user, &there, "1"));
        raise(user, &[], Gate::To(to)).await.unwrap();
        assert!(reaches(user, &there, "20"));
        assert!(!takes(user, port, 1));
        raise(user, &[], Gate::Closed).await.unwrap();
        assert!(!takes(user, port, 1) && !reaches(user, &there, "1"));
        assert!(!listed(user).await.unwrap().contains(TAKES));
    }
}
