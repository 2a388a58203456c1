//! Three hosts are upgraded one at a time from the previous release, and can return to it.

use cairn_tests::binary::other_binary;

use super::{COMPARE, Hosts, PUT, REDUNDANT};

const SERVERS: [u8; 3] = [1, 2, 3];
/// The host that runs the commands. It has no server.
const CLIENT: u8 = 4;
const START: &str = "start --insecure --hosts h1,h2,h3 /mnt/disk1";
const EARLIER: &str = "PATH=/srv/earlier:$PATH; ";

#[test]
#[ignore = "needs another release"]
fn hosts_are_healthy_after_each_step_of_an_upgrade_and_downgrade() {
    let other = other_binary();
    Hosts::with(CLIENT, |hosts| {
        hosts.0.share(&other);
        let name = other.file_name().unwrap().display();
        hosts.run(CLIENT, &format!("mkdir /srv/earlier; mv '/srv/{name}' /srv/earlier/cairn"));
        for host in SERVERS {
            hosts.run(host, &format!("mount -t tmpfs -o size=1G disk /mnt/disk1; {EARLIER}{START}"));
        }
        hosts.set_masters(CLIENT, "h1:7001,h2:7001,h3:7001");
        hosts.wait_until(CLIENT, "active 3 && [ \"$(voters)\" = 'h1 h2 h3' ]");
        hosts.run(CLIENT, &format!("{REDUNDANT}; {PUT}"));
        for release in ["", EARLIER] {
            for host in SERVERS {
                hosts.run(host, &format!("stop; {release}{START}"));
                hosts.run(CLIENT, &format!("{REDUNDANT}; {COMPARE}"));
                hosts.wait_until(CLIENT, "cairn status | grep -z ' healthy'");
            }
        }
    });
}
