//! The dashboard of Keyway with real proxies, servers and coordinators.

mod access;
mod balance;
mod chaos;
mod codis_api;
mod codis_product;
mod dialogs;
mod drain;
mod endurance;
mod failover;
mod first_steps;
mod generations;
mod guards;
mod ha;
mod import;
mod joining;
mod leaders;
mod lost_servers;
mod migration_checks;
mod migrations;
mod moving_failovers;
mod outages;
mod page;
mod page_states;
mod promotions;
mod scene;
mod sentinels;
