//! Validates constraints between master settings.

use std::time::Duration;

use squall_control::Supported;

use super::{Exposure, MasterConfig, Results, Violation, partial};

impl MasterConfig {
    /// Returns all constraints that the configuration violates.
    pub(super) fn violations(&self) -> Vec<Violation> {
        let tokens_disabled = self.tokens.required == Some(false);
        let exposure = Exposure { insecure: self.insecure, tls: &self.tls, tokens_disabled };
        let http = self.http.listen.and_then(|address| exposure.at("http.listen", address));
        let mut broken: Vec<_> = exposure.at("listen", self.listen).into_iter().chain(http).collect();
        broken.extend(self.results.listen.and_then(|address| exposure.at("results.listen", address)));
        broken.extend(self.results.violations());
        broken.extend(partial(&self.tls));
        if self.listen.ip().is_unspecified() && self.advertise.is_none() {
            broken.push(Violation::NotAdvertised { listen: self.listen });
        }
        let (heartbeat, dead_after) = (self.workers.heartbeat, self.workers.dead_after);
        if heartbeat < Duration::from_millis(10) {
            broken.push(Violation::NoPause { heartbeat });
        }
        if dead_after < heartbeat.saturating_mul(3) {
            broken.push(Violation::TimeoutTooShort { heartbeat, dead_after });
        }
        if self.limits.message.get() < 2 << 20 {
            broken.push(Violation::MessageTooShort { message: self.limits.message });
        }
        if self.limits.checkpoint_writes.get() < 1 << 20 {
            broken.push(Violation::WritesTooSlow { writes: self.limits.checkpoint_writes });
        }
        if self.supported().get() < Supported::PREVIOUS_RELEASE {
            broken.push(Violation::TooLow { key: "hold_level", least: "the previous release's level" });
        }
        broken.extend(self.list());
        broken
    }

    fn list(&self) -> Option<Violation> {
        let repeated = (1..self.masters.len()).find(|&at| self.masters[..at].contains(&self.masters[at]));
        if let Some(at) = repeated {
            return Some(Violation::RepeatedMaster { address: self.masters[at].to_string() });
        }
        // Skip the check if the master's own address is not known yet, as with port 0 or a wildcard address.
        let own = self.advertised(self.listen);
        let known = self.advertise.is_some() || (self.listen.port() != 0 && !self.listen.ip().is_unspecified());
        let listed = self.masters.is_empty() || self.masters.contains(&own);
        (known && !listed).then(|| Violation::NotListed { own: own.to_string() })
    }
}

impl Results {
    /// Returns the limits with which a server could not work.
    pub fn violations(&self) -> Vec<Violation> {
        let limits = [
            ("results.memory", self.memory.get() >= 32 << 20, "32MiB"),
            ("results.query_time", self.query_time >= Duration::from_secs(1), "1s"),
            ("results.query_rows", self.query_rows > 0, "1"),
            ("results.queries", self.queries > 0, "1"),
        ];
        limits
            .into_iter()
            .filter(|(_, is_met, _)| !is_met)
            .map(|(key, _, least)| Violation::TooLow { key, least })
            .collect()
    }
}
