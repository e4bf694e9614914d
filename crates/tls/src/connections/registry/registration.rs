//! The entry of a connection in the registry, released on drop.

use std::sync::Arc;

use super::Registry;
use crate::connections::connection::{Connection, NewConnection};
use crate::connections::connection_info::ConnectionId;

/// A guard that keeps a connection registered until it is dropped.
pub(crate) struct Registration {
    pub(crate) connection: Arc<Connection>,
    registry: Option<Arc<Registry>>,
    /// For an end-to-end session: the connection that carries it as a stream.
    outer: Option<Arc<Connection>>,
}

impl Registration {
    pub(super) fn new(connection: Arc<Connection>, registry: Arc<Registry>) -> Registration {
        Registration { connection, registry: Some(registry), outer: None }
    }

    /// Creates a connection that is in no registry. Only the first connection of a joining node is
    /// unregistered: the node has no bundle to enforce yet.
    pub(crate) fn unregistered(new: NewConnection) -> Registration {
        let connection = Arc::new(Connection::new(ConnectionId::UNREGISTERED, new));
        Registration { connection, registry: None, outer: None }
    }

    /// Marks the connection as a session inside `outer`.
    pub(crate) fn inside(mut self, outer: Arc<Connection>) -> Registration {
        outer.add_inner_session();
        self.outer = Some(outer);
        self
    }

    pub(crate) fn registry(&self) -> Option<&Arc<Registry>> {
        self.registry.as_ref()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(registry) = &self.registry {
            let mut inner = registry.inner.lock();
            inner.remove(self.connection.id);
            inner.remember(&self.connection);
        }
        if let Some(outer) = &self.outer {
            outer.remove_inner_session();
        }
    }
}
