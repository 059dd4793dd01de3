//! The nodes of Codis 3: paths and JSON.
//!
//! ```text
//!   /codis3/PRODUCT/topom                  the dashboard; remains if the dashboard crashes
//!   /codis3/PRODUCT/dashboards/NUMBER      running dashboards of Keyway
//!   /codis3/PRODUCT/leases/TOKEN/NUMBER    leases of proxies, see `control/discovery/src/lease.rs`
//!   /codis3/PRODUCT/slots/slot-0000..1023  slots that have had a group or an action
//!   /codis3/PRODUCT/group/group-0001..9999
//!   /codis3/PRODUCT/proxy/proxy-TOKEN
//!   /codis3/PRODUCT/sentinel
//!   /jodis/PRODUCT/proxy-TOKEN             for clients; belongs to the proxy's session
//!   /zk/codis/db_PRODUCT/proxy/TOKEN       like the Jodis node, for clients of Codis 2
//! ```
//!
//! The JSON is indented by four spaces and does not end with a newline. Its members are in the
//! order of the fields in this crate. The format was captured from running instances of Codis 3.2.

use routing::KeySpace;
use routing::SlotId;

use crate::CoordinatorError;
use crate::NodePath;

mod forms;

pub use crate::codec::Stored;
pub use forms::ActionState;
pub use forms::Dashboard;
pub use forms::Group;
pub use forms::GroupServer;
pub use forms::Jodis;
pub use forms::Promoting;
pub use forms::PromotingState;
pub use forms::Proxy;
pub use forms::Sentinels;
pub use forms::Slot;
pub use forms::SlotAction;
pub use forms::SyncAction;
pub use forms::SyncState;

/// The number of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(u16);

impl GroupId {
    /// The group with this number; `None` if the number is invalid.
    #[must_use]
    pub const fn new(number: u16) -> Option<Self> {
        if number >= 1 && number <= 9999 { Some(Self(number)) } else { None }
    }

    /// The number, from 1 to 9999.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }
}

/// The paths of one product.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    root: NodePath,
    jodis: NodePath,
    jodis_compatible: NodePath,
}

impl Paths {
    /// The paths of the product.
    ///
    /// # Errors
    ///
    /// The product's name cannot be part of a path.
    pub fn new(product: &str) -> Result<Self, CoordinatorError> {
        let root = NodePath::root().child("codis3")?.child(product)?;
        let jodis = NodePath::root().child("jodis")?.child(product)?;
        let compatible = NodePath::new("/zk/codis")?.child(&format!("db_{product}"))?;
        Ok(Self { root, jodis, jodis_compatible: compatible.child("proxy")? })
    }

    /// The dashboard's [`Dashboard`].
    #[must_use]
    pub fn dashboard(&self) -> NodePath {
        self.root.below("topom")
    }

    /// The directory of the running dashboards of Keyway. Each has a node with its [`Dashboard`], which belongs to
    /// its session.
    #[must_use]
    pub fn dashboards(&self) -> NodePath {
        self.root.below("dashboards")
    }

    /// The directory of the leases of proxies. Only Keyway uses it.
    #[must_use]
    pub fn leases(&self) -> NodePath {
        self.root.below("leases")
    }

    /// The directory of the slots.
    #[must_use]
    pub fn slots(&self) -> NodePath {
        self.root.below("slots")
    }

    /// A [`Slot`].
    #[must_use]
    pub fn slot(&self, slot: SlotId) -> NodePath {
        self.slots().below(&format!("slot-{:04}", slot.number()))
    }

    /// The directory of the groups.
    #[must_use]
    pub fn groups(&self) -> NodePath {
        self.root.below("group")
    }

    /// A [`Group`].
    #[must_use]
    pub fn group(&self, group: GroupId) -> NodePath {
        self.groups().below(&format!("group-{:04}", group.number()))
    }

    /// The directory of the proxies.
    #[must_use]
    pub fn proxies(&self) -> NodePath {
        self.root.below("proxy")
    }

    /// A [`Proxy`].
    ///
    /// # Errors
    ///
    /// The token cannot be part of a path.
    pub fn proxy(&self, token: &str) -> Result<NodePath, CoordinatorError> {
        self.proxies().child(&format!("proxy-{token}"))
    }

    /// The [`Sentinels`].
    #[must_use]
    pub fn sentinels(&self) -> NodePath {
        self.root.below("sentinel")
    }

    /// A [`Jodis`] node; the compatible one is for clients of Codis 2.
    ///
    /// # Errors
    ///
    /// The token cannot be part of a path.
    pub fn jodis(&self, token: &str, is_compatible: bool) -> Result<NodePath, CoordinatorError> {
        if is_compatible {
            self.jodis_compatible.child(token)
        } else {
            self.jodis.child(&format!("proxy-{token}"))
        }
    }
}

/// The slot in the name of a slot's node.
#[must_use]
pub fn slot_of_name(name: &str) -> Option<SlotId> {
    KeySpace::Codis.slot(four_digits(name.strip_prefix("slot-")?)?)
}

/// The group in the name of a group's node.
#[must_use]
pub fn group_of_name(name: &str) -> Option<GroupId> {
    GroupId::new(four_digits(name.strip_prefix("group-")?)?)
}

/// The token in the name of a proxy's node.
#[must_use]
pub fn token_of_name(name: &str) -> Option<&str> {
    name.strip_prefix("proxy-").filter(|token| !token.is_empty())
}

fn four_digits(text: &str) -> Option<u16> {
    let is_number = text.len() == 4 && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok() } else { None }
}

#[cfg(test)]
mod tests;
