//! Collects the health issues of the masters' certificates.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use squall_proto::v1;
use squall_types::cluster::RaftId;

use crate::certs::{CertificateIssue, DaemonCertificate};
use crate::core::Core;
use crate::health::issues::{amber, red};

/// The most issues that are kept for one master.
const MAX_ISSUES: usize = 8;

/// The health of this master's certificate, and the certificate issues that other masters reported to it as the leader.
pub(crate) struct CertificateHealth {
    own: Option<DaemonCertificate>,
    reported: Mutex<BTreeMap<RaftId, Vec<v1::Concern>>>,
}

impl CertificateHealth {
    pub(crate) fn new(own: Option<DaemonCertificate>) -> Self {
        Self { own, reported: Mutex::default() }
    }

    /// Records the issues from a member's latest response.
    pub(crate) fn record(&self, member: RaftId, mut issues: Vec<v1::Concern>) {
        issues.truncate(MAX_ISSUES);
        self.reported.lock().insert(member, issues);
    }
}

/// Returns the issues of this master's certificate.
pub(crate) fn own(core: &Core) -> Vec<v1::Concern> {
    let concern = |issue: CertificateIssue| {
        let concern = if issue.is_fatal { red } else { amber };
        concern(format!("master {}", core.local.name), issue.code, issue.cause, issue.next_step)
    };
    core.certificates.own.iter().flat_map(|it| it.issues(core.env.clock.now())).map(concern).collect()
}

/// Returns the issues of all current members' certificates.
pub(crate) fn all(core: &Core) -> Vec<v1::Concern> {
    let members = core.log.status().borrow().members.clone();
    let mut reported = core.certificates.reported.lock();
    reported.retain(|id, _| members.get(*id).is_some());
    own(core).into_iter().chain(reported.values().flatten().cloned()).collect()
}
