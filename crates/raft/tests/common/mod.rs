//! Starts Raft hosts on real disks, connected by gRPC over loopback.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall_raft::store::seed;
use squall_raft::{
    Contents, Dial, Disk, Fatal, Identity, Member, Members, Raft, RedbDisk, Retention, Running, Settings, StateMachine,
    Status, StopReason, StorageError, Writer, start,
};
use squall_test_servers::Port;
use squall_types::cluster::{ClusterId, MasterName, RaftId, Revision};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Channel, Endpoint, Server};

pub const TIMEOUT: Duration = Duration::from_secs(20);

/// The commands applied, in order.
#[derive(Clone, Default)]
pub struct Journal(pub Arc<Mutex<Vec<Vec<u8>>>>);

impl Journal {
    pub fn all(&self) -> Vec<Vec<u8>> {
        self.0.lock().unwrap().clone()
    }
}

impl StateMachine for Journal {
    type Reply = usize;

    fn apply(&mut self, _: Revision, command: &[u8]) -> Result<usize, Fatal> {
        let mut all = self.0.lock().unwrap();
        all.push(command.to_vec());
        Ok(all.len())
    }

    fn snapshot(&self) -> Vec<u8> {
        serde_json::to_vec(&*self.0.lock().unwrap()).unwrap()
    }

    fn restore(&mut self, _: Revision, bytes: &[u8]) -> Result<(), Fatal> {
        *self.0.lock().unwrap() = serde_json::from_slice(bytes).unwrap();
        Ok(())
    }

    fn members_changed(&mut self, _: Revision, _: &Members) {}
}

pub struct Loopback;

impl Dial for Loopback {
    fn channel(&self, address: &str) -> Channel {
        Endpoint::from_shared(format!("http://{address}"))
            .unwrap()
            .connect_timeout(Duration::from_secs(1))
            .connect_lazy()
    }
}

pub fn cluster() -> ClusterId {
    ClusterId::new(7).unwrap()
}

pub fn name(number: u64) -> MasterName {
    format!("m{number}").parse().unwrap()
}

/// A runtime that can be dropped from async code.
struct Process(Option<Runtime>);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

pub struct Node {
    pub member: Member,
    pub journal: Journal,
    pub raft: Raft<usize>,
    pub ended: JoinHandle<Option<Arc<StopReason>>>,
    /// Stands in for the node's process: dropping it ends all tasks and connections.
    runtime: Process,
    pub file: PathBuf,
}

impl Node {
    /// Starts a host from `file`, listening on the member's address.
    pub async fn start(member: &Member, file: &Path, snapshot_every: u64, tail: u64) -> Self {
        let (disk, contents) = open(file, &member.name).await;
        let journal = Journal::default();
        let settings = Settings {
            contents,
            writer: Writer::Thread(Box::new(disk)),
            address: member.address.clone(),
            dial: Arc::new(Loopback),
            seed: member.id.get(),
            retention: Retention { snapshot_every, tail, ..Retention::default() },
            #[cfg(feature = "planted")]
            planted: None,
        };
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let Running { handle, service, ended } = {
            let _guard = runtime.enter();
            start(settings, journal.clone()).unwrap()
        };
        let address = member.address.clone();
        runtime.spawn(async move {
            let listener = bind_with_retry(address.parse().unwrap()).await;
            Server::builder()
                .add_service(service.into_server())
                .serve_with_incoming(TcpListenerStream::new(listener))
                .await
        });
        Self {
            member: member.clone(),
            journal,
            raft: handle,
            ended,
            runtime: Process(Some(runtime)),
            file: file.to_owned(),
        }
    }

    /// Simulates a crash, without a leadership transfer or a notice to peers.
    pub fn crash(self) -> (Member, PathBuf) {
        drop(self.runtime);
        (self.member, self.file)
    }

    /// Waits for the host to stop, and returns its error if it failed.
    pub async fn stop(self) -> Option<Arc<StopReason>> {
        self.ended.await.unwrap()
    }

    pub fn status(&self) -> Status {
        self.raft.status().borrow().clone()
    }

    /// Passes a read barrier. Retries, because the host's own timeout can expire on a busy machine.
    pub async fn read_barrier(&self) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        while let Err(error) = self.raft.read_barrier().await {
            assert!(tokio::time::Instant::now() < deadline, "{error}");
        }
    }

    /// Waits until the node's status meets a condition.
    pub async fn until(&self, what: &str, condition: impl FnMut(&Status) -> bool) {
        let mut status = self.raft.status();
        let waited = tokio::time::timeout(TIMEOUT, status.wait_for(condition)).await;
        assert!(waited.is_ok(), "{} timed out waiting until {what}: {:?}", self.member.name, self.status());
    }
}

/// Opens a disk, retrying while a stopped host still holds it.
pub async fn open(file: &Path, name: &MasterName) -> (RedbDisk, Contents) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        match RedbDisk::open(file, name) {
            Ok(opened) => return opened,
            Err(StorageError::InUse) if tokio::time::Instant::now() < deadline => tokio::task::yield_now().await,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Binds an address, retrying while a stopped host still holds it.
async fn bind_with_retry(address: SocketAddr) -> TcpListener {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{address}: {error}"),
        }
        tokio::task::yield_now().await;
    }
}

/// Returns a member with a free port.
pub fn member(number: u64) -> Member {
    let address = Port::reserve_until_exit().to_string();
    Member { id: RaftId::new(number).unwrap(), name: name(number), address }
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub folder: TempDir,
}

impl Cluster {
    /// Starts a newly bootstrapped cluster.
    pub async fn form(size: u64, snapshot_every: u64, tail: u64) -> Self {
        let folder = TempDir::new().unwrap();
        let members: Vec<_> = (1..=size).map(member).collect();
        let mut nodes = Vec::new();
        for member in &members {
            let file = folder.path().join(format!("{}.redb", member.name));
            let (mut disk, contents) = RedbDisk::open(&file, &member.name).unwrap();
            assert!(contents.identity.is_none());
            let identity = Identity { name: member.name.clone(), id: member.id, cluster: Some(cluster()) };
            disk.write(&seed(identity, members.clone(), b"[]".to_vec())).unwrap();
            drop(disk);
            nodes.push(Node::start(member, &file, snapshot_every, tail).await);
        }
        Self { nodes, folder }
    }

    /// Waits for a leader that can serve reads.
    pub async fn leader(&self) -> &Node {
        let led =
            self.nodes.iter().map(|node| Box::pin(node.until("there is a leader", |status| status.leader.is_some())));
        futures_util::future::select_all(led).await;
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            if let Some(leader) = self.nodes.iter().find(|node| node.status().established.is_some()) {
                return leader;
            }
            assert!(tokio::time::Instant::now() < deadline, "no leader was elected");
            tokio::task::yield_now().await;
        }
    }

    /// Crashes a follower and removes it from `nodes`.
    pub async fn crash_a_follower(&mut self) -> (Member, PathBuf) {
        let leader = self.leader().await.member.id;
        let at = self.nodes.iter().position(|node| node.member.id != leader).unwrap();
        self.nodes.remove(at).crash()
    }

    /// Applies commands through the current leader.
    pub async fn apply(&self, commands: std::ops::Range<u64>) {
        for command in commands {
            self.propose(command.to_string()).await;
        }
    }

    pub async fn propose(&self, command: String) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let proposed = self.leader().await.raft.propose(command.clone().into()).await;
            match proposed {
                Ok(_) => return,
                Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
            }
        }
    }

    /// Transfers leadership and returns the new leader. Retries, because a transfer can time out on a busy machine.
    pub async fn transfer(&self, to: RaftId) -> RaftId {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            match self.leader().await.raft.transfer(Some(to)).await {
                Ok(leader) => return leader,
                Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
            }
        }
    }

    /// Waits until every node has applied all committed commands, and checks that they agree.
    pub async fn agree(&self) -> Vec<Vec<u8>> {
        for node in &self.nodes {
            node.read_barrier().await;
        }
        let first = self.nodes[0].journal.all();
        assert!(self.nodes.iter().all(|node| node.journal.all() == first), "the nodes differ");
        first
    }
}
