//! The connections whose callers have not proved yet who they are. They must neither use up the files of the agent nor keep other agents out.

use std::collections::HashMap;
use std::net::IpAddr;
use tokio::sync::oneshot;

const MAX: usize = 256;

/// The oldest connection is first.
#[derive(Default)]
pub(super) struct Strangers(Vec<(IpAddr, oneshot::Sender<()>)>);

impl Strangers {
    /// Adds a connection, which counts until the result is dropped. When the result is ready, the connection has to make room for a newer one.
    pub(super) fn admit(&mut self, from: IpAddr) -> oneshot::Receiver<()> {
        self.0.retain(|(_, place)| !place.is_closed());
        if self.0.len() >= MAX {
            // The address with the most connections loses its oldest, so a flood pushes out only itself.
            let mut counts = HashMap::<IpAddr, usize>::new();
            self.0
                .iter()
                .for_each(|(address, _)| *counts.entry(*address).or_default() += 1);
            let most = counts.values().max();
            if let Some(oldest) = self
                .0
                .iter()
                .position(|(address, _)| counts.get(address) == most)
            {
                self.0.remove(oldest);
            }
        }
        let (place, evicted) = oneshot::channel();
        self.0.push((from, place));
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot::error::TryRecvError;

    #[test]
    fn a_flood_pushes_out_only_its_own_oldest_connections() {
        let (mut strangers, honest, hostile) = (
            Strangers::default(),
            IpAddr::from([10, 0, 0, 1]),
            IpAddr::from([10, 0, 0, 2]),
        );
        let mut connections = vec![strangers.admit(honest)];
        connections.extend((0..2 * MAX).map(|_| strangers.admit(hostile)));
        connections.push(strangers.admit(honest));
        let open: Vec<usize> = (0..connections.len())
            .filter(|at| connections[*at].try_recv() == Err(TryRecvError::Empty))
            .collect();
        assert_eq!(
            open,
            std::iter::once(0)
                .chain(MAX + 3..2 * MAX + 2)
                .collect::<Vec<_>>()
        );
    }
}
