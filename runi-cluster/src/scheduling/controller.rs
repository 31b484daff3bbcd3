//! The leader's control loop: triggers scheduling rounds and garbage collection. Every decision is
//! conditional on the run's revision, which fences off deposed leaders.

use super::agents::AgentPool;
use super::fair_share::StartHistory;
use super::gc::{RetentionPolicy, collect_garbage};
use super::round::run_round;
use super::run_manager::RunManager;
use super::schedules::DeploymentCache;
use crate::auth::Auth;
use crate::auth::secrets::SecretStore;
use crate::auth::vault::Vault;
use crate::deploy::artifacts::ArtifactStore;
use crate::membership::registry::NodeRegistry;
use crate::store::Barn;
use crate::store::runs::QUEUE;
use runi_api::v1::{Order, Servers, order};
use runi_telemetry::Telemetry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How long agents may take to reconnect to a new leader. Until then, none is considered missing.
pub(crate) const RECONNECT_GRACE: Duration = Duration::from_secs(15);
/// The garbage collection interval.
const GC_INTERVAL: Duration = Duration::from_secs(3600);

/// The longest time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// What the controller needs to place runs and to give them their credentials.
pub(crate) struct Controller {
    pub barn: Barn,
    /// The name of the local node.
    pub name: String,
    pub vault: Arc<Vault>,
    pub auth: Auth,
    pub secrets: SecretStore,
    pub membership: NodeRegistry,
    pub artifacts: ArtifactStore,
    pub agents: Arc<AgentPool>,
    pub runs: RunManager,
    pub retention: RetentionPolicy,
    pub rounds: Arc<RoundMetrics>,
    pub telemetry: Arc<Telemetry>,
}

/// Runs the control loop while this server is the leader. Never returns.
pub(crate) async fn run(controller: Arc<Controller>) {
    let mut revisions = controller.barn.revisions();
    let mut known = Servers::default();
    let (mut seen, mut is_due) = (0, true);
    let (mut collected_at, mut collected_revision) = (Instant::now(), 0);
    let mut history = StartHistory::default();
    let (mut leads_since, mut deployments) = (None, DeploymentCache::default());

    // Unlike a sleep, an interval is not reset by unrelated changes.
    let mut rounds = tokio::time::interval(ROUND_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        // Most changes, such as log appends, do not affect the queue.
        let revision = *revisions.borrow_and_update();
        is_due |= QUEUE.changed_since(&controller.barn, seen);
        seen = revision;

        if controller.barn.is_leader() {
            let leads_since = *leads_since.get_or_insert_with(|| {
                controller
                    .telemetry
                    .log_node_event(&controller.name, "this server is now the leader");
                Instant::now()
            });

            if let Ok(servers) = controller.membership.servers()
                && servers != known
            {
                known = servers.clone();
                let order = order::Order::Servers(servers);
                controller.agents.send_to_all(&Order { order: Some(order) });
            }

            if is_due
                && let Err(error) = controller
                    .rounds
                    .timed(run_round(
                        &controller,
                        &mut deployments,
                        &mut history,
                        leads_since.elapsed() < RECONNECT_GRACE,
                    ))
                    .await
            {
                tracing::warn!(%error, "cannot start runs");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }

            // A run takes several revisions, so a busy cluster exceeds its retention only slightly.
            let changes = revision.saturating_sub(collected_revision);
            if collected_at.elapsed() > GC_INTERVAL
                || changes > controller.retention.runs.get() as u64
            {
                let collected = collect_garbage(&controller.barn, &controller.retention).await;
                (collected_at, collected_revision) =
                    (Instant::now(), *controller.barn.revisions().borrow());
                if let Err(error) = collected {
                    tracing::warn!(target: "runi::waiting", "cannot delete or archive old records: {error}");
                }
            }
        } else {
            leads_since = None;
            controller.agents.disconnect_all();
        }

        is_due = tokio::select! {
            _ = revisions.changed() => false,
            () = controller.agents.changed.notified() => true,
            _ = rounds.tick() => true,
        };
    }
}

/// Scheduling round counters since the process started.
#[derive(Default)]
pub(crate) struct RoundMetrics {
    pub count: AtomicU64,
    pub microseconds: AtomicU64,
}

impl RoundMetrics {
    pub(crate) async fn timed<T>(&self, round: impl Future<Output = T>) -> T {
        let start = Instant::now();
        let result = round.await;
        self.count.fetch_add(1, Relaxed);
        self.microseconds
            .fetch_add(start.elapsed().as_micros() as u64, Relaxed);
        result
    }
}
