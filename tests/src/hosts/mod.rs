//! Virtual hosts for daemons: network namespaces linked to a switch in another namespace, so that tests share nothing.
//! A link can be disconnected, cut in one direction, or made slow and lossy.
//!
//! Hosts need root and the programs `ip`, `tc`, `unshare` and `nsenter`. The kernel needs only standard features:
//! bridges, veth, and HTB with the `u32` filter. Packet loss matches a bit pattern in the IP identification field, and
//! a one-way cut sends packets to an unused hardware address.
//!
//! Invariants:
//! - processes, networks and mounts are removed when their owner is dropped or its process exits;
//! - the real machine's network is not changed.

mod machine;

use std::path::PathBuf;
use std::process::Command;

pub use machine::Machine;

/// The switch.
const SWITCH: u8 = 254;
/// How fast a whole cable is.
const WHOLE: &str = "10gbit";

/// What is wrong with a cable, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spoilt {
    /// Of 16 packets so many are lost.
    pub lost_of_16: u8,
    /// The most that goes through, in kilobits a second.
    pub kbit: Option<u32>,
}

/// Hosts, by their numbers from 1 on.
#[derive(Debug)]
pub struct Hosts {
    switch: Machine,
    machines: Vec<Machine>,
}

impl Hosts {
    /// So many, all joined. Each of these folders is a disk of its own, of so many MiB, which keeps what it has when its host loses its
    /// power.
    ///
    /// # Errors
    /// Why this can't be here.
    pub fn start(count: u8, disks: &[(PathBuf, u32)]) -> Result<Self, String> {
        let switch = Machine::start()?;
        for (folder, mib) in disks {
            std::fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
            let mut command = switch.inside();
            command.args(["mount", "-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"]).arg(folder);
            run(&mut command, "mount -t tmpfs")?;
        }
        on(&switch, "ip link add br0 type bridge")?;
        on(&switch, "ip link set br0 up")?;
        on(&switch, &format!("ip addr add {}/24 dev br0", address(SWITCH)))?;
        let mut hosts = Self { switch, machines: Vec::new() };
        for number in 1..=count {
            let machine = hosts.switch.beside()?;
            hosts.wire(number, &machine)?;
            hosts.machines.push(machine);
        }
        Ok(hosts)
    }

    /// Lays a new cable to a machine.
    fn wire(&self, number: u8, machine: &Machine) -> Result<(), String> {
        let init = machine.init();
        on(&self.switch, &format!("ip link add v{number} type veth peer name eth0 netns {init}"))?;
        on(&self.switch, &format!("ip link set v{number} master br0 up"))?;
        on(machine, &format!("ip addr add {}/24 dev eth0", address(number)))?;
        // The same again after a power cut, or others would look for the one before.
        on(machine, &format!("ip link set eth0 address {} up", hardware(number)))
    }

    /// How many there are.
    pub fn count(&self) -> u8 {
        u8::try_from(self.machines.len()).expect("a few")
    }

    /// Where everybody can be reached from.
    pub const fn switch(&self) -> &Machine {
        &self.switch
    }

    /// A host's machine.
    ///
    /// # Panics
    /// If there is none of that number.
    pub fn machine(&self, number: u8) -> &Machine {
        &self.machines[usize::from(number) - 1]
    }

    /// Whether a host has power.
    ///
    /// # Panics
    /// If there is none of that number.
    pub fn has_power(&self, number: u8) -> bool {
        self.machine(number).is_on()
    }

    /// Cuts a host's power: all that runs there is gone, at once, and nobody is told.
    pub fn power_off(&mut self, number: u8) {
        // The kernel, which lives on, would close the connections of what it ends.
        self.unplug(number);
        self.machines[usize::from(number) - 1].cut_power();
        // The kernel takes its time to clear away the other end.
        let _ = on(&self.switch, &format!("ip link del v{number}"));
    }

    /// Gives it power again. Nothing runs on it.
    ///
    /// # Panics
    /// If it has power, or the system doesn't do again what it did before.
    pub fn power_on(&mut self, number: u8) {
        assert!(!self.has_power(number), "host {number} has power");
        let machine = self.switch.beside().expect("it could be started before");
        self.wire(number, &machine).expect("it could be joined before");
        self.machines[usize::from(number) - 1] = machine;
    }

    /// Pulls a host's cable. Nobody is told; what is under way is lost.
    pub fn unplug(&self, number: u8) {
        self.must_at_switch(number, &format!("ip link set v{number} down"));
    }

    /// Plugs it in again.
    pub fn plug(&self, number: u8) {
        self.must_at_switch(number, &format!("ip link set v{number} up"));
    }

    /// Changes the switch's end of a host's cable. It has none while the host has no power.
    fn must_at_switch(&self, number: u8, line: &str) {
        if self.has_power(number) {
            must(&self.switch, line);
        }
    }

    /// Nothing that `from` sends arrives at `to` any more; what `to` sends still does.
    pub fn cut(&self, from: u8, to: u8) {
        let nobody = "02:00:00:00:de:ad";
        must(self.machine(from), &format!("ip neigh replace {} lladdr {nobody} dev eth0 nud permanent", address(to)));
    }

    /// Mends that.
    pub fn join(&self, from: u8, to: u8) {
        // A host that has lost its power meanwhile remembers nothing of it.
        let _ = on(self.machine(from), &format!("ip neigh del {} dev eth0", address(to)));
    }

    /// Nothing passes between these and those, either way.
    pub fn part(&self, these: &[u8], those: &[u8]) {
        for (from, to) in pairs(these, those) {
            self.cut(from, to);
        }
    }

    /// Mends that.
    pub fn reunite(&self, these: &[u8], those: &[u8]) {
        for (from, to) in pairs(these, those) {
            self.join(from, to);
        }
    }

    /// Makes a host's cable worse.
    pub fn spoil(&self, number: u8, how: Spoilt) {
        if !self.has_power(number) {
            return;
        }
        for (machine, device) in [(&self.switch, format!("v{number}")), (self.machine(number), "eth0".to_owned())] {
            let rate = how.kbit.map_or_else(|| WHOLE.to_owned(), |kbit| format!("{kbit}kbit"));
            must(machine, &format!("tc qdisc replace dev {device} root handle 1: htb default 1"));
            must(machine, &format!("tc class add dev {device} parent 1: classid 1:1 htb rate {rate} quantum 60000"));
            must(machine, &format!("tc class add dev {device} parent 1: classid 1:2 htb rate {WHOLE} quantum 60000"));
            must(machine, &format!("tc qdisc add dev {device} parent 1:2 handle 2: bfifo limit 1"));
            for pattern in 1..=how.lost_of_16 {
                // Not 0: that is the number of what a host sends without counting, always.
                let lost = format!("u32 match u16 {pattern} 0x000f at 4 flowid 1:2");
                must(machine, &format!("tc filter add dev {device} parent 1: protocol ip {lost}"));
            }
        }
    }

    /// Mends that.
    pub fn mend(&self, number: u8) {
        // A host that has lost its power has a new cable.
        let _ = on(&self.switch, &format!("tc qdisc del dev v{number} root"));
        let _ = on(self.machine(number), "tc qdisc del dev eth0 root");
    }
}

/// The address of a host.
pub fn address(number: u8) -> String {
    format!("10.231.7.{number}")
}

fn hardware(number: u8) -> String {
    format!("02:00:00:00:00:{number:02x}")
}

fn pairs(these: &[u8], those: &[u8]) -> Vec<(u8, u8)> {
    these.iter().flat_map(|it| those.iter().flat_map(move |other| [(*it, *other), (*other, *it)])).collect()
}

/// Runs a command on a machine's network.
fn on(machine: &Machine, line: &str) -> Result<(), String> {
    run(machine.on_network().args(line.split_whitespace()), line)
}

fn run(command: &mut Command, line: &str) -> Result<(), String> {
    let output = command.output();
    let output = output.map_err(|error| format!("`nsenter` can't be run: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(()) } else { Err(format!("`{line}` fails: {}", said.trim())) }
}

/// The same of what could be done before. A machine without power has no cable.
fn must(machine: &Machine, line: &str) {
    if machine.is_on() {
        on(machine, line).expect("hosts were made, so their cables can be changed");
    }
}
