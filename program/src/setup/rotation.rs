//! Changes the passwords and the authority of a running site, in three stages.
//!
//! | stage       | the machines use | they also accept | at its end                              |
//! |-------------|------------------|------------------|-----------------------------------------|
//! | `Announced` | the old secrets  | the new ones     | the applications change to the new ones |
//! | `Switched`  | the new secrets  | the old ones     |                                         |
//! | `Ending`    | the new secrets  |                  |                                         |
//!
//! Machines in neighbouring stages accept each other. So a stage may only begin when all machines have
//! reached the previous stage.
//!
//! New private keys need a new authority: there are no revocation lists, so the old certificates would stay valid.

use std::mem::swap;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use super::certificates::Authority;
use super::site::{Identity, Site, password};

/// What `--rotate` can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Rotated {
    /// The password of the servers
    Servers,
    /// The password of the applications
    Clients,
    /// The password of the page, and the token of Prometheus
    Admin,
    /// The authority, and all private keys
    Keys,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    Announced,
    Switched,
    Ending,
}

/// The secrets that the machines do not use: first the new ones, and then the old ones. `None`: this one does not change.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rotation {
    pub(super) stage: Stage,
    pub(super) server_password: Option<String>,
    pub(super) client_password: Option<String>,
    pub(super) admin_password: Option<String>,
    pub(super) read_token: Option<String>,
    /// The certificate of the authority that the machines do not use.
    pub(super) authority: Option<String>,
    /// The key of the new authority, in all stages.
    pub(super) new_authority_key: Option<String>,
}

impl Rotation {
    /// Begins a change of the `listed` secrets, or of all if the list is empty. `client_password` is the new
    /// password of the applications, if the operator has chosen one.
    pub(super) fn announce(
        site: &Site,
        listed: &[Rotated],
        client_password: Option<&String>,
    ) -> Result<Self> {
        let is_wanted = |secret| listed.is_empty() || listed.contains(&secret);
        let new_if = |changes: bool| changes.then(password).transpose();
        let chosen = client_password.filter(|given| **given != site.client_password);
        let has_client_password = !site.client_password.is_empty();
        ensure!(
            has_client_password || (chosen.is_none() && !listed.contains(&Rotated::Clients)),
            "the applications have no password, so a first one would lock them out at once. If you \
             accept that, set `client_password` in the keyway.toml of each folder"
        );
        ensure!(
            chosen.is_none_or(|given| is_wanted(Rotated::Clients) && !given.is_empty()),
            "--client-password needs --rotate=clients, and must not be empty"
        );
        let client_password = match chosen {
            Some(given) => Some(given.clone()),
            None => new_if(is_wanted(Rotated::Clients) && has_client_password)?,
        };
        let authority = is_wanted(Rotated::Keys).then(|| Authority::successor(site)).transpose()?;
        Ok(Self {
            stage: Stage::Announced,
            server_password: new_if(is_wanted(Rotated::Servers))?,
            client_password,
            admin_password: new_if(is_wanted(Rotated::Admin))?,
            read_token: new_if(is_wanted(Rotated::Admin) && !site.read_token.is_empty())?,
            new_authority_key: authority.as_ref().map(|new| new.key.clone()),
            authority: authority.map(|new| new.certificate),
        })
    }

    /// Whether both change the same kinds of secrets.
    pub(super) fn has_kinds_of(&self, other: &Self) -> bool {
        let kinds = |one: &Self| {
            [&one.server_password, &one.client_password, &one.admin_password, &one.authority]
                .map(Option::is_some)
        };
        kinds(self) == kinds(other)
    }

    /// Whether programs outside of the machines have one of the changing secrets.
    pub(super) fn concerns_others(&self) -> bool {
        self.client_password.is_some() || self.admin_password.is_some() || self.authority.is_some()
    }
}

/// Begins the next stage, or ends the change.
pub(super) fn advance(site: &mut Site) {
    let Some(rotation) = site.rotation.take() else { return };
    match rotation.stage {
        Stage::Announced => switch(site, rotation),
        Stage::Switched => site.rotation = Some(Rotation { stage: Stage::Ending, ..rotation }),
        Stage::Ending => {}
    }
}

fn switch(site: &mut Site, mut rotation: Rotation) {
    for (used, accepted) in [
        (&mut site.server_password, &mut rotation.server_password),
        (&mut site.client_password, &mut rotation.client_password),
        (&mut site.admin_password, &mut rotation.admin_password),
        (&mut site.read_token, &mut rotation.read_token),
        (&mut site.authority, &mut rotation.authority),
    ] {
        if let Some(accepted) = accepted {
            swap(used, accepted);
        }
    }
    if rotation.authority.is_some() {
        site.earlier_authorities = Some(site.earlier_authorities.unwrap_or(0) + 1);
        // Empty identities are issued again, with new keys and by the new authority.
        site.operator = Identity::default();
        for machine in &mut site.machines {
            machine.identity = Identity::default();
        }
    }
    site.rotation = Some(Rotation { stage: Stage::Switched, ..rotation });
}

impl Site {
    /// The change of secrets, while the machines do not use the new ones yet.
    pub(super) fn announced(&self) -> Option<&Rotation> {
        self.rotation.as_ref().filter(|rotation| rotation.stage == Stage::Announced)
    }

    /// The secrets that the machines accept beside those that they use.
    pub(super) fn second_secrets(&self) -> Option<&Rotation> {
        self.rotation.as_ref().filter(|rotation| rotation.stage != Stage::Ending)
    }

    /// The key of `authority`, if a change of secrets has just made it the site's authority.
    pub(super) fn new_authority_key(&self) -> Option<&String> {
        let switched = self.rotation.as_ref().filter(|rotation| rotation.stage == Stage::Switched);
        switched?.new_authority_key.as_ref()
    }

    /// The certificates of all authorities that are valid now.
    pub(super) fn trusted_authorities(&self) -> String {
        let second = self.second_secrets().and_then(|rotation| rotation.authority.as_deref());
        self.authority.clone() + second.unwrap_or_default()
    }
}
