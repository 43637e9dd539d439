//! Named constants for all error codes. Each code has a row in `docs/errors/`.

use crate::Code;

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $code:expr;)*) => {
        $($(#[$doc])* pub const $name: Code = $code;)*

        pub(crate) const ALL: &[Code] = &[$($name),*];
    };
}

codes! {
    /// Invalid name.
    ILLEGAL_NAME = Code::new(1001);
    /// Reserved name.
    RESERVED_NAME = Code::new(1002);
    /// Duplicate component.
    DUPLICATE_COMPONENT = Code::new(1003);
    /// Duplicate stream.
    DUPLICATE_STREAM = Code::new(1004);
    /// Duplicate field.
    DUPLICATE_FIELD = Code::new(1005);
    /// The topology has no components.
    NO_COMPONENTS = Code::new(1006);
    /// The topology has no spout.
    NO_SPOUT = Code::new(1007);
    /// A spout has inputs.
    SPOUT_WITH_INPUTS = Code::new(1008);
    /// A bolt has no inputs.
    BOLT_WITHOUT_INPUTS = Code::new(1009);
    /// An input names an unknown component.
    UNKNOWN_COMPONENT = Code::new(1010);
    /// An input names an unknown stream.
    UNKNOWN_STREAM = Code::new(1011);
    /// A grouping names an unknown field.
    UNKNOWN_FIELD = Code::new(1012);
    /// Unreachable bolt.
    UNREACHABLE = Code::new(1013);
    /// A component has no executors.
    ZERO_PARALLELISM = Code::new(1014);
    /// A component has no tasks.
    ZERO_TASKS = Code::new(1015);
    /// More executors than tasks.
    IDLE_EXECUTORS = Code::new(1016);
    /// Too many tasks.
    TOO_MANY_TASKS = Code::new(1017);
    /// A keyed grouping has no fields.
    NO_KEY_FIELDS = Code::new(1018);
    /// Duplicate key field.
    REPEATED_KEY_FIELD = Code::new(1019);
    /// Direct grouping on a stream that is not direct.
    STREAM_NOT_DIRECT = Code::new(1020);
    /// A direct stream requires direct grouping.
    STREAM_DIRECT = Code::new(1021);
    /// Duplicate input.
    DUPLICATE_INPUT = Code::new(1022);
    /// A custom grouping has no name.
    UNNAMED_GROUPING = Code::new(1023);
    /// The in-flight limit is zero.
    ZERO_IN_FLIGHT = Code::new(1024);
    /// A spout cannot be async.
    ASYNC_SPOUT = Code::new(1025);
    /// A spout cannot receive ticks.
    TICK_ON_SPOUT = Code::new(1026);
    /// Key groups out of range.
    KEY_GROUPS_OUT_OF_RANGE = Code::new(1027);
    /// A keyed bolt has more tasks than key groups.
    TOO_FEW_KEY_GROUPS = Code::new(1028);
    /// The message timeout is zero.
    ZERO_MESSAGE_TIMEOUT = Code::new(1029);
    /// Max spout pending is zero.
    ZERO_MAX_SPOUT_PENDING = Code::new(1030);
    /// A tick interval is zero.
    ZERO_TICK = Code::new(1031);
    /// A resource request is zero.
    ZERO_RESOURCE = Code::new(1032);
    /// Empty worker tag.
    EMPTY_TAG = Code::new(1033);
    /// An override names an unknown component.
    NO_SUCH_COMPONENT = Code::new(1041);
    /// Keyed state requires consistently keyed inputs.
    NOT_KEYED_ALIKE = Code::new(1101);
    /// Malformed frame from another slot.
    FRAME_MALFORMED = Code::new(2501);
    /// Unsupported frame version.
    FRAME_NEWER = Code::new(2502);
    /// Tuple exceeds a transport limit.
    TUPLE_UNSENDABLE = Code::new(2503);
    /// Late rows were dropped.
    LATE_ROWS_DROPPED = Code::new(2504);
    /// A checkpoint is damaged.
    CHECKPOINT_DAMAGED = Code::new(2941);
    /// The checkpoint store is full.
    CHECKPOINT_STORE_FULL = Code::new(2942);
    /// Checkpoints are close to their size limit.
    CHECKPOINT_NEAR_LIMIT = Code::new(2943);
    /// The checkpoint store cannot be used.
    CHECKPOINT_STORE_FAILED = Code::new(2944);
    /// The checkpoint store belongs to another topology.
    CHECKPOINT_STORE_MISMATCH = Code::new(2945);
    /// A checkpoint does not fit the topology.
    CHECKPOINT_INCOMPATIBLE = Code::new(2946);
    /// There is no checkpoint.
    NO_CHECKPOINT = Code::new(2947);
    /// Old checkpoint files cannot be deleted.
    CHECKPOINT_CLEANUP_FAILED = Code::new(2949);
    /// The cluster's bucket cannot be used.
    BUCKET_FAILED = Code::new(2950);
    /// A change of the cluster's bucket is refused.
    BUCKET_CHANGE_REFUSED = Code::new(2951);
    /// The master is already a member.
    ALREADY_MEMBER = Code::new(4001);
    /// Another membership change is in progress.
    CHANGE_IN_PROGRESS = Code::new(4002);
    /// The command is too large for the Raft log.
    COMMAND_TOO_LARGE = Code::new(4003);
    /// A removed Raft id cannot rejoin.
    ID_USED_BEFORE = Code::new(4004);
    /// The leader cannot be removed.
    LEADER_CANT_LEAVE = Code::new(4005);
    /// The Raft log is overloaded.
    LOG_OVERLOADED = Code::new(4006);
    /// The master's Raft log has stopped.
    LOG_STOPPED = Code::new(4007);
    /// Only a learner can be promoted.
    NOT_A_LEARNER = Code::new(4008);
    /// The learner is too far behind.
    NOT_CAUGHT_UP = Code::new(4009);
    /// The master is not the leader.
    NOT_LEADER = Code::new(4010);
    /// No leader confirmed the read in time.
    NO_LEADER = Code::new(4011);
    /// No voter can take over leadership.
    NO_TRANSFER_TARGET = Code::new(4012);
    /// The command's outcome is unknown.
    OUTCOME_UNKNOWN = Code::new(4013);
    /// A Raft invariant was violated.
    RAFT_DEFECT = Code::new(4014);
    /// Leadership transfer timed out.
    TRANSFER_TIMED_OUT = Code::new(4015);
    /// The master is not a member.
    UNKNOWN_MEMBER = Code::new(4016);
    /// Too few live voters would remain.
    WOULD_LOSE_QUORUM = Code::new(4017);
    /// The master's data is corrupt.
    STORE_DAMAGED = Code::new(4021);
    /// The data directory belongs to another cluster.
    STORE_OF_ANOTHER_CLUSTER = Code::new(4022);
    /// The data directory belongs to another master.
    STORE_OF_ANOTHER_MASTER = Code::new(4023);
    /// The data directory was written by a newer release.
    STORE_NEWER = Code::new(4024);
    /// The master's disk is full.
    STORE_FULL = Code::new(4025);
    /// The data directory is not writable.
    STORE_READ_ONLY = Code::new(4026);
    /// The data directory is in use.
    STORE_IN_USE = Code::new(4027);
    /// Disk I/O failed on the Raft log.
    STORE_FAILED = Code::new(4028);
    /// Topology not found.
    UNKNOWN_TOPOLOGY = Code::new(5001);
    /// Worker not found.
    UNKNOWN_WORKER = Code::new(5002);
    /// Request expired.
    REQUEST_TOO_OLD = Code::new(5003);
    /// Revision conflict.
    NOT_AS_EXPECTED = Code::new(5004);
    /// Request timestamp is in the future.
    REQUEST_FROM_THE_FUTURE = Code::new(5005);
    /// Operation not allowed in the topology's current state.
    NOT_IN_THIS_PHASE = Code::new(5006);
    /// Rollback version not available.
    UNKNOWN_VERSION = Code::new(5007);
    /// Cannot parse the topology description.
    UNREADABLE_TOPOLOGY = Code::new(5008);
    /// Invalid topology.
    INVALID_TOPOLOGY = Code::new(5009);
    /// Worker is in use.
    WORKER_IN_USE = Code::new(5010);
    /// Two workers have the same name.
    STALE_WORKER = Code::new(5011);
    /// Topology already exists.
    NAME_TAKEN = Code::new(5012);
    /// The number of key groups cannot change.
    KEY_GROUPS_CHANGED = Code::new(5013);
    /// Package not found.
    UNKNOWN_BLOB = Code::new(5014);
    /// Stale assignment.
    STALE_ASSIGNMENT = Code::new(5015);
    /// Invalid assignment.
    ASSIGNMENT_MISFIT = Code::new(5016);
    /// The kill wait has not ended.
    WAIT_NOT_OVER = Code::new(5017);
    /// Package is in use.
    BLOB_IN_USE = Code::new(5018);
    /// Log entry already applied.
    NOT_NEWER = Code::new(5019);
    /// Requested events have been discarded.
    EVENTS_COMPACTED = Code::new(5020);
    /// Token not found.
    UNKNOWN_TOKEN = Code::new(5021);
    /// Token already exists.
    TOKEN_TAKEN = Code::new(5022);
    /// Master not found.
    UNKNOWN_MASTER = Code::new(5023);
    /// Feature level not available.
    LEVEL_OUT_OF_REACH = Code::new(5024);
    /// Limit exceeded.
    TOO_MUCH = Code::new(5025);
    /// Data was written by a newer release.
    WRITTEN_BY_NEWER = Code::new(5026);
    /// Corrupt command or snapshot.
    UNREADABLE_RECORD = Code::new(5027);
    /// Migration in progress.
    EXECUTORS_MOVING = Code::new(5028);
    /// Upgrade in progress.
    UPGRADE_UNDER_WAY = Code::new(5029);
    /// Not enough capacity for a blue-green upgrade.
    NO_ROOM_BESIDE = Code::new(5030);
    /// Incompatible keyed state.
    STATE_UNREADABLE = Code::new(5031);
    /// Upgrade was rolled back.
    UPGRADE_UNDONE = Code::new(5032);
    /// Cannot read the configuration file.
    CONFIG_UNREADABLE = Code::new(6001);
    /// Invalid TOML in the configuration file.
    CONFIG_SYNTAX = Code::new(6002);
    /// Unknown setting.
    CONFIG_UNKNOWN = Code::new(6003);
    /// Invalid value for a setting.
    CONFIG_MALFORMED = Code::new(6004);
    /// Conflicting settings.
    CONFIG_BROKEN = Code::new(6005);
    /// The daemon would be exposed without protection.
    OFF_LOOPBACK = Code::new(6006);
    /// No data directory.
    CONFIG_HOMELESS = Code::new(6007);
    /// Cannot read a certificate or key file.
    CERT_UNREADABLE = Code::new(6101);
    /// Invalid certificate or key file.
    CERT_MALFORMED = Code::new(6102);
    /// The key does not match the certificate.
    CERT_KEY_MISMATCH = Code::new(6103);
    /// A certificate is expired or not yet valid.
    CERT_EXPIRED = Code::new(6104);
    /// Wrong kind of certificate.
    CERT_WRONG_KIND = Code::new(6105);
    /// A certificate is signed by an unknown CA.
    CERT_UNKNOWN_CA = Code::new(6106);
    /// Plain-text connection to a TLS port.
    PLAIN_ON_TLS = Code::new(6107);
    /// TLS connection to a plain-text port.
    TLS_ON_PLAIN = Code::new(6108);
    /// A certificate is for another host.
    CERT_WRONG_HOST = Code::new(6109);
    /// TLS handshake failed.
    TLS_FAILED = Code::new(6110);
    /// Cannot create a certificate.
    CERT_NOT_MADE = Code::new(6111);
    /// A certificate expires soon.
    CERT_EXPIRING = Code::new(6112);
    /// Cannot reload the TLS files.
    CERT_NOT_RELOADED = Code::new(6113);
    /// Authentication required.
    NO_CREDENTIALS = Code::new(6201);
    /// Invalid token.
    TOKEN_REFUSED = Code::new(6202);
    /// Permission denied.
    ROLE_TOO_WEAK = Code::new(6203);
    /// The certificate has no Squall identity.
    CERT_NAMELESS = Code::new(6204);
    /// Not enough disk space for a package.
    BLOB_NO_ROOM = Code::new(6301);
    /// Package checksum mismatch.
    BLOB_MISMATCH = Code::new(6302);
    /// A stored package is corrupt.
    BLOB_DAMAGED = Code::new(6303);
    /// The upload cannot be resumed.
    BLOB_OFFSET = Code::new(6304);
    /// Disk I/O failed in the package store.
    BLOB_DISK = Code::new(6305);
    /// Package not found.
    BLOB_MISSING = Code::new(6306);
    /// The package is too large.
    BLOB_TOO_LARGE = Code::new(6307);
    /// Cannot serve the monitoring endpoints.
    HTTP_NOT_SERVED = Code::new(6401);
    /// Invalid request field.
    BAD_REQUEST = Code::new(6503);
    /// Too many requests in flight.
    TOO_MANY_REQUESTS = Code::new(6504);
    /// The master has no cluster yet.
    NO_CLUSTER = Code::new(6505);
    /// A call was forwarded to a master that is not the leader.
    FORWARDED_IN_A_CIRCLE = Code::new(6506);
    /// No leader accepted the call in time.
    NO_LEADER_IN_TIME = Code::new(6507);
    /// A plan violates a placement rule.
    PLAN_BREAKS_RULES = Code::new(6508);
    /// Too few masters stored the package.
    BLOB_ON_TOO_FEW_DISKS = Code::new(6510);
    /// The master closed a worker's stream.
    LINK_OUT_OF_TURN = Code::new(6511);
    /// The new master is unreachable.
    MASTER_UNREACHABLE = Code::new(6512);
    /// The master already belongs to a cluster.
    MASTER_NOT_EMPTY = Code::new(6513);
    /// Master not found.
    NO_SUCH_MASTER = Code::new(6514);
    /// The master cannot listen on its address.
    CANT_LISTEN = Code::new(6515);
    /// A master task stopped unexpectedly.
    PART_ENDED = Code::new(6516);
    /// A master is unhealthy.
    MASTER_AMBER = Code::new(6517);
    /// A worker is unhealthy.
    WORKER_AMBER = Code::new(6518);
    /// An executor is unplaced.
    UNPLACED = Code::new(6519);
    /// A master is missing packages.
    BLOB_COPIES_MISSING = Code::new(6520);
    /// The masters have no leader.
    NO_QUORUM = Code::new(6521);
    /// The data directory is not empty.
    DATA_DIR_NOT_EMPTY = Code::new(6522);
    /// Invalid backup file.
    NOT_A_BACKUP = Code::new(6523);
    /// No cluster state to recover.
    NOTHING_TO_RECOVER = Code::new(6524);
    /// The cluster is still running.
    CLUSTER_LIVES = Code::new(6525);
    /// A master belongs to another cluster.
    OTHER_CLUSTER = Code::new(6526);
    /// The master is no longer a member.
    MASTER_REMOVED = Code::new(6527);
    /// The topology has no program.
    NO_PROGRAM = Code::new(6528);
    /// Unknown gRPC method.
    NO_SUCH_CALL = Code::new(6529);
    /// A clock is wrong.
    CLOCK_SKEW = Code::new(6530);
    /// Cannot reach a master.
    NO_MASTER = Code::new(7001);
    /// Request timed out.
    TIMED_OUT = Code::new(7002);
    /// Invalid client settings.
    CLIENT_SETTINGS = Code::new(7003);
    /// Cannot get a topology description.
    NOT_DESCRIBED = Code::new(7004);
    /// Cannot read or write a file.
    COMMAND_FILE = Code::new(7005);
    /// Wait condition not met.
    NOT_YET = Code::new(7006);
    /// Unknown error code.
    NO_SUCH_CODE = Code::new(7007);
    /// Cannot write to standard output.
    NO_STDOUT = Code::new(7008);
    /// The server is not a master.
    NOT_A_MASTER = Code::new(7009);
    /// System operation failed.
    COMMAND_SYSTEM = Code::new(7010);
    /// Package ID is ambiguous or unknown.
    NOT_ONE_PACKAGE = Code::new(7011);
    /// SDK not found.
    NO_SDK = Code::new(7012);
    /// No pipeline has a result with this name.
    UNKNOWN_RESULT = Code::new(7200);
    /// A result server has failed, or cannot start.
    RESULT_SERVER_FAILED = Code::new(7210);
    /// A worker's persisted state is corrupt.
    WORKER_MEMORY_DAMAGED = Code::new(8001);
    /// A worker's data directory is in use.
    WORKER_DATA_IN_USE = Code::new(8002);
    /// A worker cannot use its data directory.
    WORKER_DISK = Code::new(8003);
    /// A worker cannot listen on its address.
    WORKER_CANT_LISTEN = Code::new(8004);
    /// A worker task stopped unexpectedly.
    WORKER_PART_ENDED = Code::new(8005);
    /// A worker rejected a desired state.
    STATE_REFUSED = Code::new(8006);
    /// A worker cannot download a package.
    PACKAGE_NOT_HAD = Code::new(8007);
    /// A worker cannot reach any master.
    NO_MASTER_HEARD = Code::new(8008);
    /// A slot's process keeps failing.
    SLOT_FAILING = Code::new(8009);
    /// The program does not match the topology.
    SLOT_MISFIT = Code::new(8010);
    /// A slot process cannot start.
    SLOT_FOLDER = Code::new(8011);
    /// A slot cannot use TLS.
    SLOT_CERTIFICATE = Code::new(8012);
    /// Keyed state was lost.
    STATE_LOST = Code::new(8013);
    /// Invalid log search pattern.
    NO_PATTERN = Code::new(8014);
    /// A component is stuck.
    SLOT_STUCK = Code::new(8015);
    /// A topology stopped on an isolated worker.
    SLOT_ISOLATED = Code::new(8016);
    /// Cannot enforce slot CPU and memory limits.
    LIMITS_NOT_KEPT = Code::new(8017);
    /// Cannot run slots as the configured user.
    NO_SLOT_USER = Code::new(8018);
    /// A slot's directory was deleted.
    SLOT_HOMELESS = Code::new(8019);
    /// Many rows are failing.
    TUPLES_FAIL = Code::new(8020);
    /// A slot cannot reach another slot.
    SLOT_UNREACHED = Code::new(8021);
    /// A process from an earlier epoch is still running.
    SLOT_KEPT = Code::new(8022);
    /// A source is holding back event time.
    WATERMARK_HELD = Code::new(8023);
    /// A component reports a problem.
    COMPONENT_PROBLEM = Code::new(8024);
    /// A component in a cluster has failed.
    COMPONENT_FAILED = Code::new(8025);
    /// A topology makes no progress.
    NO_PROGRESS = Code::new(8026);
    /// A worker does not apply changes.
    WORKER_BEHIND = Code::new(8027);
    /// The program is built for another platform.
    WRONG_PLATFORM = Code::new(8028);
    /// A slot sends no metrics.
    NO_METRICS = Code::new(8029);
    /// A source's lag keeps growing.
    LAG_GROWS = Code::new(8030);
    /// A topology has dropped rows.
    ROWS_DROPPED = Code::new(8031);
    /// A slot ran out of memory.
    SLOT_OUT_OF_MEMORY = Code::new(8032);
    /// A kill would delete rejected records.
    KILL_DELETES_REJECTED = Code::new(8044);
    /// A pipeline has rejected records, and keeps them.
    RECORDS_KEPT = Code::new(8045);
    /// The rejected records cannot be read or changed.
    REJECTED_UNAVAILABLE = Code::new(8046);
    /// The target of a sink with a key lacks the latest row of some keys.
    TARGET_LACKS_ROWS = Code::new(8047);
    /// The store of rejected records is full, or has lost records.
    REJECTED_STORE_FULL = Code::new(8048);
    /// A source has lost input, and no operator has accepted that.
    LOSS_NOT_ACCEPTED = Code::new(8049);
    /// A rebuild is in progress.
    REBUILDING = Code::new(9040);
    /// A sink keeps rows back, because its target is down.
    SINK_BACKLOG = Code::new(9042);
    /// A rebuild would delete keys, although its edit rejects rows.
    REBUILD_REJECTS_ROWS = Code::new(9043);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_sorted_and_unique() {
        for pair in ALL.windows(2) {
            assert!(pair[0].number() < pair[1].number(), "{} stands before {}", pair[0], pair[1]);
        }
    }

    #[test]
    fn codes_round_trip_through_text() {
        for code in ALL {
            assert_eq!(code.to_string().parse::<Code>(), Ok(*code));
            let written = postcard::to_vec(code).unwrap();
            assert_eq!(postcard::from_bytes::<Code>(&written), Ok(*code));
        }
    }
}
