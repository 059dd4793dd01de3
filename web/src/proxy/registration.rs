//! The registration of this proxy with a dashboard: the generation of its slots, the groups, and the last contact.
//!
//! ```text
//! slot update ──► G-1 ──► first one: saved as joined ──► the slots change ──► its generation is saved
//! ```
//!
//! [`admin_api::generation`] describes generations. The admin server writes the registration; the tasks that register
//! the proxy and sign it off read it.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix_web::{HttpRequest, web};
use actors::worker::Shared;
use admin_api::client::UPDATE_HEADER;
use admin_api::generation::{
    Announcement, FROM_DASHBOARD, GENERATION_HEADER, Generation, GroupsForm, Joined, KeptGroups,
    RegistrationStats,
};
use admin_api::product::ClientPort;
use config::ClientCertificates;
use slog::warn;
use tokio::time::Instant;

use crate::proxy::admin::Admin;
use crate::proxy::commands::accept_repeated;
use crate::shared::body::read_json;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::check_xauth;

/// A dashboard queries its proxies every second. After this time, the dashboard may have lost this proxy.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// Saves that the proxy has joined a dashboard. The call may block.
pub type SaveJoined = Arc<dyn Fn(&Joined) -> io::Result<()> + Send + Sync>;

/// Says why the slots are not saved. The call does not block.
pub type DiskProblem = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// How a proxy was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstSlots {
    /// The command line or the settings of the proxy assign slots.
    Given,
    /// The proxy waits for a dashboard, with slots that it has saved as a proxy without one.
    Kept,
    /// The proxy waits for a dashboard, which has assigned all slots that the proxy may have.
    Missing,
}

/// This proxy's registration with a dashboard: the generation of its slots, the groups, and the
/// last contact.
pub struct Registration {
    first_slots: FirstSlots,
    has_dashboard_argument: bool,
    save: Option<SaveJoined>,
    disk_problem: Option<DiskProblem>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    joined: Option<Joined>,
    /// The generation of the groups in `joined`, if this process has received them.
    groups_generation: Generation,
    /// The last query of a dashboard of Keyway; `None`: none is expected.
    contact: Option<Instant>,
    /// The proxy stops, and no process replaces it.
    is_leaving: bool,
    former_processes: Vec<String>,
    /// This proxy cannot confirm writes that another proxy can. See `peers.rs`.
    is_cut_off: bool,
    has_ended: bool,
}

impl Registration {
    /// A registration that is saved by `save`.
    #[must_use]
    pub fn new(
        first_slots: FirstSlots,
        has_dashboard_argument: bool,
        save: Option<SaveJoined>,
    ) -> Self {
        Self {
            first_slots,
            has_dashboard_argument,
            save,
            disk_problem: None,
            state: Mutex::default(),
        }
    }

    /// Reports the problems of the disk to the dashboard.
    #[must_use]
    pub fn reporting(self, disk_problem: Option<DiskProblem>) -> Self {
        Self { disk_problem, ..self }
    }

    /// Continues with the registration of an earlier process.
    pub fn inherit(&self, joined: Option<Joined>) {
        if joined.is_some() {
            *self.state() = State { joined, contact: Some(Instant::now()), ..State::default() };
        }
    }

    /// What the proxy keeps of its dashboard. `None`: the proxy has not joined a dashboard.
    #[must_use]
    pub fn joined(&self) -> Option<Joined> {
        self.state().joined.clone()
    }

    /// The address of the last leader, if it is a dashboard of Keyway.
    #[must_use]
    pub fn dashboard(&self) -> Option<String> {
        self.last_announcement().map(|joined| joined.dashboard).filter(|addr| !addr.is_empty())
    }

    /// Like [`Self::joined`], but without the groups.
    fn last_announcement(&self) -> Option<Joined> {
        self.state().joined.as_ref().map(|Joined { dashboard, generation, .. }| Joined {
            dashboard: dashboard.clone(),
            generation: *generation,
            groups: Vec::new(),
        })
    }

    /// Whether the dashboard has stopped querying this proxy.
    #[must_use]
    pub fn is_forgotten(&self) -> bool {
        self.dashboard().is_some()
            && self.state().contact.is_some_and(|contact| contact.elapsed() > SILENCE_MAX)
    }

    /// A dashboard has registered the proxy. If the dashboard has not queried the proxy while doing so, it is
    /// an older dashboard or that of Codis, and no queries are expected from it.
    pub fn note_registered(&self) {
        if self.is_forgotten() {
            self.state().contact = None;
        }
    }

    /// See [`RegistrationStats::former_processes`].
    pub fn set_former_processes(&self, names: Vec<String>) {
        self.state().former_processes = names;
    }

    /// The proxy begins to stop, and no process replaces it.
    pub fn leave(&self) {
        self.state().is_leaving = true;
    }

    /// Whether a stopping proxy still accepts the updates of its dashboard. A held reply may wait
    /// for a failed replica, and only the next in-sync sets release it (INVARIANT I-7).
    pub(crate) fn is_finishing(&self) -> bool {
        let is_leaving = self.state().is_leaving;
        is_leaving && !self.has_ended() && self.dashboard().is_some()
    }

    /// The proxy is stopping, and its last request has ended.
    pub fn end(&self) {
        self.state().has_ended = true;
    }

    /// Whether this proxy cannot confirm writes that another one can.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.state().is_cut_off
    }

    /// Sets whether this proxy is cut off, and returns whether the value has changed.
    pub(crate) fn set_cut_off(&self, is_cut_off: bool) -> bool {
        std::mem::replace(&mut self.state().is_cut_off, is_cut_off) != is_cut_off
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state().has_ended
    }

    /// The statistics for a request of a dashboard; `None` for other requests.
    pub(crate) fn stats(
        &self,
        request: &HttpRequest,
        shared: &Shared,
    ) -> Option<RegistrationStats> {
        if request.query_string().split_once('=') != Some(FROM_DASHBOARD) {
            return None;
        }
        let joined = self.last_announcement().unwrap_or_default();
        let mut state = self.state();
        state.contact = Some(Instant::now());
        let has_login =
            !shared.users.password().is_empty() || shared.settings.default_user().is_some();
        Some(RegistrationStats {
            open_ports: shared.settings.config.open_ports(has_login),
            joined,
            groups_generation: Some(state.groups_generation),
            has_own_slots: state.joined.is_none() && self.first_slots != FirstSlots::Missing,
            has_dashboard_argument: self.has_dashboard_argument,
            has_ended: state.has_ended,
            former_processes: state.former_processes.clone(),
            durability: Some(shared.in_sync.form().mode),
            access: Some(shared.in_sync.access()),
            expands_values: Some(shared.settings.config.compression != config::Compression::Off),
            databases: u32::try_from(shared.settings.databases()).ok(),
            key_names: Some(shared.settings.config.key_names.to_string()),
            client_port: Some(client_port(shared)),
            certificates: shared
                .settings
                .files
                .statuses()
                .into_iter()
                .filter_map(|file| Some((file.setting, file.expires?)))
                .collect(),
            sightings: shared.in_sync.probes.sightings(),
            is_cut_off: state.is_cut_off,
            placement: shared.placement.rules(),
            placement_problem: shared.placement_problem(),
            refusals: shared
                .refusals
                .causes(u64::try_from(shared.started.elapsed().as_millis()).unwrap_or(u64::MAX)),
            queue_errors: shared.queue_errors.warning().map(str::to_owned),
            is_out_of_files: shared.is_out_of_files(),
            disk_problem: self.disk_problem.as_ref().and_then(|problem| problem()),
        })
    }

    /// INVARIANT G-1: a slot update is only accepted if the store of its dashboard has had the generation of
    /// this proxy's slots. Otherwise a restored store would replace newer slots with old ones.
    fn accepts(&self, announcement: &Announcement) -> bool {
        self.last_announcement()
            .is_none_or(|joined| announcement.generations.includes(joined.generation))
    }

    async fn save(&self, joined: Joined) -> io::Result<()> {
        let Some(save) = self.save.clone() else { return Ok(()) };
        web::block(move || save(&joined)).await.map_err(io::Error::other)?
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The value is always valid, even after a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What clients need to connect to this proxy.
fn client_port(shared: &Shared) -> ClientPort {
    let config = &shared.settings.config;
    let default_user = shared.settings.default_user();
    let has_tls = config.proxy_addr.is_empty() && !config.tls_listen.is_empty();
    let tls_port = config.tls_listen.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    ClientPort {
        has_tls,
        tls_port: if has_tls { None } else { tls_port },
        needs_certificate: config.tls_auth_clients == ClientCertificates::Required,
        needs_password: !shared.users.password().is_empty()
            || default_user
                .is_some_and(|user| !user.passwords.accepts_any || !user.passwords.is_enabled),
        user: Some(config.session_user.clone()).filter(|user| !matches!(&**user, "" | "default")),
    }
}

/// Checks a slot update before it is executed, and returns its announcement.
pub(crate) async fn before_fill(
    request: &HttpRequest,
    admin: &Admin,
) -> Result<Option<Announcement>, Refusal> {
    let registration = &admin.registration;
    let headers = request.headers();
    let announcement: Option<Announcement> = headers
        .get(GENERATION_HEADER)
        .map(|value| serde_json::from_slice(value.as_bytes()))
        .transpose()
        .map_err(|error| Refusal::new(format!("invalid header `{GENERATION_HEADER}`: {error}")))?;
    if announcement.as_ref().is_some_and(|announcement| !registration.accepts(announcement)) {
        return Err(Refusal::new("the slots of this proxy are newer than those of the dashboard"));
    }
    // A dashboard of Keyway numbers its updates. Those of a codis-dashboard look like those of an
    // operator, so an update also counts as a dashboard's if this proxy is waiting for one with
    // slots of its own.
    let is_dashboard =
        headers.contains_key(UPDATE_HEADER) || registration.first_slots == FirstSlots::Kept;
    // The first save sets the old slots aside in `state_dir`, before the update replaces them.
    if is_dashboard && registration.joined().is_none() {
        registration.save(Joined::default()).await.map_err(|error| {
            Refusal::new(format!(
                "the old slots cannot be kept in `state_dir` ({error}), nothing was changed"
            ))
        })?;
        registration.state().joined.get_or_insert_default();
    }
    Ok(announcement)
}

/// Keeps the generation of a slot update that was executed, and returns its response.
pub(crate) async fn after_fill(announcement: Option<Announcement>, admin: &Admin) -> Response {
    let registration = &admin.registration;
    // A later update may have ended first. Its generation must not be replaced by this older one.
    let accepted = announcement.filter(|announcement| registration.accepts(announcement));
    let joined = accepted.map(|announcement| announcement.joined());
    if let Some(mut new) =
        joined.filter(|new| registration.last_announcement().as_ref() != Some(new))
    {
        new.groups = registration.joined().unwrap_or_default().groups;
        set_and_save(new, admin).await;
    }
    Ok(reply::ok())
}

/// `PUT groups`: keeps the servers of all groups, for the recovery of a lost store.
pub(crate) async fn set_groups(
    request: HttpRequest,
    admin: web::Data<Admin>,
    body: web::Payload,
) -> Response {
    accept_repeated(&request, &admin, "groups")?;
    let GroupsForm { generation, groups } = read_json(&request, body).await?;
    if let Some(old) = admin.registration.joined().filter(|old| old.generation == generation) {
        admin.registration.state().groups_generation = generation;
        if old.groups != groups {
            set_and_save(Joined { groups, ..old }, &admin).await;
        }
    }
    Ok(reply::ok())
}

/// `GET groups`.
pub(crate) async fn groups(request: HttpRequest, admin: web::Data<Admin>) -> Response {
    check_xauth(&request, &admin)?;
    let groups = admin.registration.joined().unwrap_or_default().groups;
    Ok(reply::json(&KeptGroups { groups, awaited: admin.shared.in_sync.form().groups }))
}

async fn set_and_save(joined: Joined, admin: &Admin) {
    admin.registration.state().joined = Some(joined.clone());
    if let Err(error) = admin.registration.save(joined).await {
        warn!(admin.log, "the generation of the slots cannot be saved"; "error" => %error);
    }
}
