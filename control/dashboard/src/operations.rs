//! What a leader does in several steps. Each module uses only those below it.
//!
//! | module                  | content                                                          |
//! |-------------------------|------------------------------------------------------------------|
//! | `registry`               | proxies join and leave; backups, restores and recoveries of the product |
//! | `maintenance`, `groups` | the orders that change the servers of a group                    |
//! | `roles`, `in_sync`      | repairs roles, and keeps the in-sync sets                        |
//! | `failover`              | finds primaries that are dead or have lost their data            |
//! | `promotions`            | makes a replica the primary                                      |
//! | `migrations`            | moves slots                                                      |
//! | `keys`                  | imports, and the part of a dashboard in saves and loads          |
//! | `placement`             | changes the placement rules                                      |
//! | `durability`            | changes the mode for durable writes                              |
//! | `sentinels`             | configures and follows Redis Sentinels                           |
//! | `new_servers`           | adds servers; `planned_groups` checks them for `apply`           |

pub(crate) mod durability;
pub(crate) mod failover;
pub(crate) mod groups;
pub(crate) mod in_sync;
pub(crate) mod keys;
pub(crate) mod maintenance;
pub(crate) mod migrations;
pub(crate) mod new_servers;
pub(crate) mod placement;
pub(crate) mod planned_groups;
pub(crate) mod promotions;
pub(crate) mod registry;
pub(crate) mod roles;
pub(crate) mod sentinels;

use std::rc::Rc;

/// The state of the operations that orders start.
pub(crate) struct Operations {
    pub(crate) migrations: Rc<migrations::Migrations>,
    pub(crate) imports: Rc<keys::imports::Imports>,
    pub(crate) backups: Rc<keys::backups::Backups>,
    pub(crate) usage: keys::usage::Usage,
    pub(crate) registry: Rc<registry::ProxyRegistry>,
    pub(crate) rule_turn: Rc<placement::RuleTurn>,
    pub(crate) records: Rc<placement::records::Records>,
    pub(crate) crowding: Rc<placement::crowding::Crowding>,
}
