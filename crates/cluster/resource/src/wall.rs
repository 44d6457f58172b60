//! Applies the rules of [`vm::firewall`] to the QEMU of each virtual machine.
//!
//! Reloading the node's whole rule set removes these rules. The next thorough health check restores them.

use std::net::SocketAddr;
use std::time::Duration;

use vm::firewall::{self, Migration};
use vm::user::User;

use crate::host::Shared;
use crate::machine::Guest;
use crate::tool::Tool;
use crate::{Trouble, limits, passed};

impl Guest<'_> {
    /// Lets its QEMU have the connections that it needs. People are told where that cannot be done; the machine runs all the same.
    pub(crate) async fn enclose(self, host: &Shared, gate: Migration) {
        let _shared = host.firewall.read().await;
        if let Err(error) = self.wall(host, gate).await {
            tracing::warn!(place = %self.place, %error, "cannot restrict QEMU's network access with nftables");
        }
    }

    /// Encloses one that has just been started, and notes that this was done to its end.
    pub(crate) async fn enclose_first(self, host: &Shared, gate: Migration) -> Result<(), Trouble> {
        let first = host.family(self.place).first();
        self.enclose(host, gate).await;
        host.records
            .add(self.place, |record| record.enclosed = first)
    }

    /// Encloses one that was there already, where its start was given up before that was done. Mostly it is noted that it was: a
    /// guest that comes here may stand still until this returns, and a look at the packet filter takes time.
    pub(crate) async fn enclose_late(self, host: &Shared, gate: Migration) -> Result<(), Trouble> {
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
        let needs_repair = || async move {
            let listed = listed(self.user()).await;
            listed.is_none_or(|rules| firewall::allows_incoming(&rules))
        };
        if !needs_repair().await {
            return;
        }
        // A migration that has started meanwhile must keep its rule.
        let _exclusive = host.firewall.write().await;
        if needs_repair().await {
            // Where it cannot be, its start has told.
            let _ = self.wall(host, Migration::None).await;
        }
    }

    async fn wall(self, host: &Shared, gate: Migration) -> Result<(), Trouble> {
        let ways = passed::portals(host, self.place, self.machine)?;
        raise(self.user(), &ways, gate).await
    }
}

/// Lets a user begin connections to these alone, and what the gate adds. Those that it has go on.
async fn raise(user: User, ways: &[SocketAddr], gate: Migration) -> Result<(), Trouble> {
    change(firewall::restrict(user, ways, gate), limits::LOOK_TIME).await
}

/// Forgets a user, if it is known.
pub(crate) async fn lower(user: User) -> Result<(), Trouble> {
    change(firewall::remove(user), limits::KILL_TIME).await
}

/// A user's part, as `nft` tells it; none where it is not there.
pub(crate) async fn listed(user: User) -> Option<String> {
    let tool = Tool::new("nft", "nftables").ok()?;
    let listed = tool.args(firewall::list_arguments(user));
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
    use vm::limits::MOVE_PORTS;

    use super::*;
    use crate::testing::own_network;
    use crate::tool;

    /// Whether a user can do something with the network, within so many seconds.
    fn can(user: User, script: &str, seconds: &str) -> bool {
        let mut command = Command::new("setpriv");
        command.args(user.setpriv_arguments(&[]));
        command.args(["timeout", seconds, "bash", "-c", script]);
        command.output().unwrap().status.success()
    }

    /// Whether somebody can connect to a user that listens at a port, within so many seconds.
    fn takes(user: User, port: u16, seconds: u64) -> bool {
        let script = "my $socket = IO::Socket::INET->new(LocalAddr => '10.9.0.1', LocalPort => $ARGV[0], Listen => 1, \
                      ReuseAddr => 1) or die; $| = 1; print \"listens\\n\"; $socket->accept;";
        let mut command = Command::new("setpriv");
        command.args(user.setpriv_arguments(&[]));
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
        raise(neighbour, &[], Migration::None).await.unwrap();
        for _ in 0..2 {
            let ways = [
                needed.local_addr().unwrap(),
                "[fd00::1]:3260".parse().unwrap(),
            ];
            raise(user, &ways, Migration::None).await.unwrap();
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
        raise(user, &[], Migration::Incoming).await.unwrap();
        assert!(firewall::allows_incoming(&listed(user).await.unwrap()));
        assert!(takes(user, port, 20));
        assert!(!takes(user, port - 1, 1));
        let there = TcpListener::bind("10.9.0.1:0").unwrap();
        let to = there.local_addr().unwrap();
        assert!(!reaches(user, &there, "1"));
        raise(user, &[], Migration::Outgoing(to)).await.unwrap();
        assert!(reaches(user, &there, "20"));
        assert!(!takes(user, port, 1));
        raise(user, &[], Migration::None).await.unwrap();
        assert!(!takes(user, port, 1) && !reaches(user, &there, "1"));
        assert!(!firewall::allows_incoming(&listed(user).await.unwrap()));
    }
}
