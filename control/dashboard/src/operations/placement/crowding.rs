//! Warns of a slot that has most keys or requests of a product with several groups. No rebalance can divide a slot.
//!
//! Bounds: the proxies are asked in each [`PERIOD`]. Keys are only sampled on a primary that has most of them, and only after
//! a change or after [`SAMPLE_AGE_MAX`].

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use admin_api::problems::ProblemKind;
use routing::SlotId;
use routing::placement::PlacementRule;
use tokio::time::{Instant, sleep};
use transfer::FullestSlot;

use crate::clients::proxies::SlotRequests;
use crate::control::Control;
use crate::problem::Problem;
use crate::product::Product;

const PERIOD: Duration = Duration::from_secs(10);
const SAMPLE_AGE_MAX: Duration = Duration::from_mins(10);

/// Below these numbers of keys and requests, a single server has no trouble with the whole product.
const KEYS_MIN: u64 = 500;
const REQUESTS_PER_SECOND_MIN: u64 = 1000;

/// The last findings.
#[derive(Default)]
pub(crate) struct Crowding {
    sample: RefCell<Option<Sample>>,
    busiest: RefCell<Option<String>>,
}

struct Sample {
    time: Instant,
    basis: SampleBasis,
    /// `None`: no slot has most keys, or the server has not answered.
    warning: Option<String>,
    fullest: Option<FullestSlot>,
}

/// What a sample depends on. If any of it changes, the sample is outdated.
#[derive(PartialEq)]
struct SampleBasis {
    /// The primary with most keys.
    primary: String,
    /// The binary logarithm of the number of its keys. So a sample is only outdated when that
    /// number passes a power of two.
    magnitude: u32,
    rules: Vec<PlacementRule>,
}

impl Crowding {
    /// Runs while this dashboard leads.
    pub(crate) async fn run(self: Rc<Self>, control: Rc<Control>) {
        let mut earlier: Option<(SlotRequests, Instant)> = None;
        loop {
            sleep(PERIOD).await;
            self.check_keys(&control).await;
            let last = earlier.take();
            if control.read(has_several_groups) {
                earlier = Some((control.slot_requests().await, Instant::now()));
            }
            let busiest = last.zip(earlier.as_ref()).and_then(|((before, time), (after, _))| {
                busiest_slot(&before, after, time.elapsed())
            });
            self.busiest.replace(
                busiest.map(|(slot, share)| self.warning_of_requests(&control, slot, share)),
            );
        }
    }

    /// Samples the keys at once, and returns all warnings.
    pub(crate) async fn measure(&self, control: &Control) -> Vec<String> {
        self.sample.take();
        control.servers.refresh(control.read(primaries)).await;
        self.check_keys(control).await;
        self.warnings()
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let problem = |text| Problem::new(ProblemKind::CrowdedSlot, text).warning();
        self.warnings().into_iter().map(problem).collect()
    }

    fn warnings(&self) -> Vec<String> {
        let of_keys = self.sample.borrow().as_ref().and_then(|sample| sample.warning.clone());
        of_keys.into_iter().chain(self.busiest.borrow().clone()).collect()
    }

    async fn check_keys(&self, control: &Control) {
        let Some((basis, share_of_primary)) = fullest_primary(control) else {
            self.sample.take();
            return;
        };
        let is_current =
            |sample: &Sample| sample.basis == basis && sample.time.elapsed() < SAMPLE_AGE_MAX;
        if self.sample.borrow().as_ref().is_some_and(is_current) {
            return;
        }
        let Ok(primary) = basis.primary.parse() else { return };
        let fullest = FullestSlot::of(&primary, &control.context()).await;
        let warning = fullest.as_ref().and_then(|fullest| {
            let share = fullest.share * share_of_primary;
            (share > 0.5).then(|| warning(fullest.slot, share, "keys", fullest.rule.as_ref()))
        });
        self.sample.replace(Some(Sample { time: Instant::now(), basis, warning, fullest }));
    }

    fn warning_of_requests(&self, control: &Control, slot: SlotId, share: f64) -> String {
        let placement = control.context().placement;
        let sample = self.sample.borrow();
        let fullest = sample.as_ref().and_then(|sample| sample.fullest.as_ref());
        let sampled_rule = fullest.filter(|fullest| fullest.slot == slot);
        let sampled_rule = sampled_rule.and_then(|fullest| fullest.rule.as_ref());
        warning(slot, share, "requests", sampled_rule.or(placement.rule_gathering_in(slot)))
    }
}

fn has_several_groups(product: &Product) -> bool {
    product.primaries().count() > 1
}

fn primaries(product: &Product) -> Vec<String> {
    product.primaries().map(|(_, addr)| addr.to_owned()).collect()
}

/// The primary that has most keys of a product with several groups, and its part of them.
fn fullest_primary(control: &Control) -> Option<(SampleBasis, f64)> {
    let mut counts = Vec::new();
    for primary in control.read(primaries) {
        counts.push((control.servers.last_state(&primary)?.keys, primary));
    }
    let total = counts.iter().map(|(keys, _)| *keys).fold(0, u64::saturating_add);
    let groups = counts.len();
    let (keys, primary) = counts.into_iter().max()?;
    if groups < 2 || total < KEYS_MIN || keys <= total / 2 {
        return None;
    }
    let rules = control.read(|product| product.placement().rules.clone());
    Some((SampleBasis { primary, magnitude: keys.ilog2(), rules }, keys as f64 / total as f64))
}

/// The slot that has got most of many requests between two counts, and its part of them.
fn busiest_slot(
    before: &SlotRequests,
    after: &SlotRequests,
    elapsed: Duration,
) -> Option<(SlotId, f64)> {
    if before.run_id != after.run_id {
        return None;
    }
    let pairs = before.slot_requests.iter().zip(&after.slot_requests);
    let counts: Vec<u64> = pairs.map(|(before, after)| after.saturating_sub(*before)).collect();
    let total = counts.iter().copied().fold(0, u64::saturating_add);
    let (slot, most) = (0..).zip(counts).max_by_key(|(_, count)| *count)?;
    if total < REQUESTS_PER_SECOND_MIN * elapsed.as_secs() || most <= total / 2 {
        return None;
    }
    Some((SlotId::new(slot)?, most as f64 / total as f64))
}

/// `subject` is "keys" or "requests".
fn warning(slot: SlotId, share: f64, subject: &str, rule: Option<&PlacementRule>) -> String {
    let cause = match rule {
        Some(rule) => format!(
            "The rule `{rule}` gathers them: `keyway admin placement suggest` shows what can be \
             spread"
        ),
        None => "They share a hash tag, a key, or the part in braces of a rule".to_owned(),
    };
    let percent = share * 100.0;
    format!(
        "slot {slot} has about {percent:.0}% of all {subject}, and no rebalance can divide it. \
         {cause}"
    )
}
