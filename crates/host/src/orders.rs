//! Parses and validates the commands that the worker sends to the slot.

use std::collections::BTreeMap;

use squall_proto::internal;
use squall_types::cluster::{Attachments, ClusterId, Fingerprint, Revision, SlotId, SlotIncarnation, TopologyName};
use squall_types::topology::Topology;

use crate::{Misfit, Part, Wanted};

/// A slot's orders, parsed and validated as far as is possible without the program.
#[derive(Clone, Debug)]
pub(super) struct Orders {
    pub identity: internal::SlotIdentity,
    pub cluster: ClusterId,
    pub name: TopologyName,
    pub own: SlotId,
    pub incarnation: SlotIncarnation,
    pub topology: Topology,
    pub attachments: Attachments,
    pub wanted: Wanted,
    pub listen: String,
    pub advertised_host: String,
    pub log_bytes: u64,
    pub log_files: u32,
    /// `None` selects the default level. An unknown name does so too.
    pub log_level: Option<tracing::Level>,
    /// The slot's certificate and key, if it uses TLS.
    pub credential: Option<internal::Credential>,
    /// The certificate fingerprints of the topology's slots.
    pub certificates: BTreeMap<SlotId, Fingerprint>,
}

impl Part {
    /// Parses an upgrade part. An unknown kind gives `None`, so that the slot does nothing.
    fn read(part: internal::UpgradePart) -> Result<Option<Self>, Misfit> {
        let misfit = |error: &dyn std::fmt::Display| Misfit(format!("invalid slot in the worker's command: {error}"));
        let step = Revision::new(part.step);
        Ok(match part.kind() {
            internal::upgrade_part::Kind::Unspecified => None,
            internal::upgrade_part::Kind::Close => Some(Self::Close(step)),
            internal::upgrade_part::Kind::Keep => Some(Self::Keep(step)),
            internal::upgrade_part::Kind::Rest => Some(Self::Rest(step)),
            internal::upgrade_part::Kind::Take => {
                let givers = part.givers.into_iter().map(|giver| {
                    let worker = giver.worker.parse().map_err(|error| misfit(&error))?;
                    let number = u16::try_from(giver.number).map_err(|error| misfit(&error))?;
                    Ok((SlotId { worker, number }, giver.address))
                });
                Some(Self::Take(step, givers.collect::<Result<_, Misfit>>()?))
            }
        })
    }
}

impl Orders {
    /// Returns the scope of the topology's fencing tokens. All releases must agree on it.
    pub(super) fn fencing_scope(&self) -> u64 {
        let scope = format!("{} {} {}", self.cluster.get(), self.identity.epoch, self.name);
        xxhash_rust::xxh3::xxh3_64(scope.as_bytes())
    }
}

impl TryFrom<internal::Orders> for Orders {
    type Error = Misfit;

    fn try_from(orders: internal::Orders) -> Result<Self, Misfit> {
        let misfit = |what: &str, error: &dyn std::fmt::Display| {
            Misfit(format!("invalid {what} in the worker's command: {error}"))
        };
        let topology = serde_json::from_str(&orders.description).map_err(|error| misfit("topology", &error))?;
        let placement = orders.placement.unwrap_or_default();
        let identity = orders.identity.ok_or_else(|| misfit("identity", &"it is missing"))?;
        let worker = identity.worker.parse().map_err(|error| misfit("worker", &error))?;
        let number = u16::try_from(identity.number).map_err(|error| misfit("slot", &error))?;
        let certificates = orders.certificates.into_iter().map(|it| {
            let worker = it.worker.parse().map_err(|error| misfit("certificate's worker", &error))?;
            let number = u16::try_from(it.number).map_err(|error| misfit("certificate's slot", &error))?;
            let fingerprint = Fingerprint::read(&it.fingerprint).ok_or_else(|| misfit("fingerprint", &it.number))?;
            Ok((SlotId { worker, number }, fingerprint))
        });
        let certificates = certificates.collect::<Result<_, Misfit>>()?;
        Ok(Self {
            cluster: identity.cluster_id.parse().map_err(|error| misfit("cluster", &error))?,
            name: identity.topology.parse().map_err(|error| misfit("topology", &error))?,
            own: SlotId { worker, number },
            incarnation: SlotIncarnation::new(identity.incarnation),
            identity,
            topology,
            attachments: Attachments::of(&orders.description).map_err(|error| misfit("topology", &error))?,
            wanted: Wanted {
                placement: placement.try_into().map_err(|error| misfit("placement", &error))?,
                active: orders.active,
                part: orders.upgrade.map(Part::read).transpose()?.flatten(),
            },
            listen: orders.listen,
            advertised_host: orders.advertised_host,
            log_bytes: orders.log_bytes,
            log_files: orders.log_files,
            log_level: orders.log_level.parse().ok(),
            credential: orders.credential,
            certificates,
        })
    }
}
