//! The accuracy of the samplers, their sketches and the windows together, compared with exact counts.

use std::cmp::Reverse;

use crate::*;

const KEYS: usize = 1_000_000;

/// The number of workers, and the requests per second of all of them.
type Load = (usize, usize);

/// All requests are counted.
const LOW: Load = (3, 10_000);

/// Few requests are counted. One worker is the worst case, because each one has its own sample.
const HIGH: Load = (1, 300_000);

const HIT: Hit = Hit { access: KeyUse::Read, slot: 7 };

/// Zipf-distributed ranks.
struct Zipf {
    sums: Vec<f64>,
    /// The first rank of each of [`KEYS`] equal parts of the total weight. A search of all sums is much slower.
    starts: Vec<u32>,
    rng: fastrand::Rng,
}

impl Zipf {
    fn new(exponent: f64) -> Self {
        let weights = (1..=KEYS).map(|rank| (rank as f64).powf(-exponent));
        let sums = weights.scan(0.0, |sum, weight| {
            *sum += weight;
            Some(*sum)
        });
        let sums: Vec<f64> = sums.collect();
        let mut starts = Vec::with_capacity(KEYS + 1);
        for (rank, sum) in (0..).zip(&sums) {
            while starts.len() as f64 / KEYS as f64 * sums[KEYS - 1] <= *sum {
                starts.push(rank);
            }
        }
        Self { sums, starts, rng: fastrand::Rng::with_seed(1) }
    }

    fn next(&mut self) -> usize {
        let share = self.rng.f64();
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "below KEYS")]
        let part = (share * KEYS as f64) as usize;
        let point = share * self.sums[KEYS - 1];
        let (first, last) = (self.starts[part] as usize, self.starts[part + 1] as usize);
        first + self.sums[first..last].partition_point(|sum| *sum < point)
    }
}

/// Workers that record requests and end their intervals every second.
struct Proxy {
    samplers: Vec<Sampler>,
    rate: usize,
    windows: Windows,
    now_ms: u64,
}

impl Proxy {
    fn new((workers, rate): Load) -> Self {
        // The samplers use the generator of the thread.
        fastrand::seed(1);
        let samplers = (0..workers).map(|_| Sampler::default()).collect();
        Self { samplers, rate, windows: Windows::new(workers, 0), now_ms: 0 }
    }

    /// Records requests for 10 seconds, and returns their exact counts; only for the first [`KEYS`] keys.
    fn run_window(&mut self, mut next: impl FnMut() -> usize) -> Vec<u32> {
        let mut exact = vec![0; KEYS];
        for _second in 0..10 {
            for request in 0..self.rate {
                let key = next();
                if let Some(count) = exact.get_mut(key) {
                    *count += 1;
                }
                let worker = request % self.samplers.len();
                if self.samplers[worker].is_due() {
                    let now_ms = self.now_ms + (request * 1000 / self.rate) as u64;
                    self.samplers[worker].record(&name(key), HIT, now_ms);
                }
            }
            self.now_ms += 1000;
            for (worker, sampler) in self.samplers.iter_mut().enumerate() {
                self.windows.add(worker, &sampler.take(), self.now_ms);
            }
        }
        exact
    }

    fn top_50(&mut self) -> Vec<HotKeyRate> {
        self.windows.top(50, Window::TenSeconds, self.now_ms)
    }
}

fn name(key: usize) -> [u8; 8] {
    key.to_le_bytes()
}

fn key_of(key: &Key) -> usize {
    usize::from_le_bytes(key.bytes().try_into().unwrap())
}

/// The share of the hottest keys that was found. Keys with equal counts are equally hot.
fn recall(exact: &[u32], found: &[HotKeyRate]) -> f64 {
    let mut sorted: Vec<_> = exact.iter().copied().filter(|count| *count > 1).collect();
    sorted.sort_unstable_by_key(|count| Reverse(*count));
    let lowest = sorted[found.len() - 1];
    let hits = found.iter().filter(|rate| exact[key_of(&rate.key)] >= lowest);
    hits.count() as f64 / found.len() as f64
}

/// The mean relative error of the rates.
fn rate_error(exact: &[u32], found: &[HotKeyRate]) -> f64 {
    let errors = found.iter().map(|rate| {
        let exact = f64::from(exact[key_of(&rate.key)]) / 10.0;
        (rate.requests - exact).abs() / exact
    });
    errors.sum::<f64>() / found.len() as f64
}

#[test]
fn finds_the_hot_keys_of_a_zipf_distribution() {
    for (exponent, recall_min, error_max) in
        [(0.8, 0.94, 0.05), (0.99, 0.98, 0.01), (1.2, 0.98, 0.01)]
    {
        let (mut zipf, mut proxy) = (Zipf::new(exponent), Proxy::new(LOW));
        let exact = proxy.run_window(|| zipf.next());
        let found = proxy.top_50();
        let recalls = (recall(&exact, &found[..10]), recall(&exact, &found));
        let error = rate_error(&exact, &found);
        println!("s = {exponent}: recall of 10 and 50 keys {recalls:?}, rate error {error:.5}");
        assert_eq!(found.len(), 50);
        assert!(recalls.0 >= recall_min && recalls.1 >= recall_min && error <= error_max);
    }
}

/// Neighbors at rank 50 differ by 2 %, so a sample sometimes swaps them. The result is the mean of ten windows.
#[test]
fn finds_the_hot_keys_in_a_sample_of_a_zipf_distribution() {
    let (mut zipf, mut proxy) = (Zipf::new(0.99), Proxy::new(HIGH));
    let (mut mean_recall, mut mean_error) = (0.0, 0.0);
    for _ in 0..10 {
        let exact = proxy.run_window(|| zipf.next());
        let found = proxy.top_50();
        mean_recall += recall(&exact, &found) / 10.0;
        mean_error += rate_error(&exact, &found) / 10.0;
    }
    println!("recall of 50 keys {mean_recall:.3}, rate error {mean_error:.5}");
    assert!(mean_recall >= 0.98 && mean_error <= 0.03);
}

#[test]
fn new_hot_keys_replace_the_old_ones() {
    for (load, recall_min) in [(LOW, 0.98), (HIGH, 0.9)] {
        let (mut zipf, mut proxy) = (Zipf::new(0.99), Proxy::new(load));
        let _ = proxy.run_window(|| zipf.next());
        let recalls = [(); 2].map(|()| {
            let exact = proxy.run_window(|| KEYS - 1 - zipf.next());
            recall(&exact, &proxy.top_50())
        });
        println!("{load:?}: recall after the change: {recalls:?}");
        assert!(recalls[1] >= recall_min);
    }
}

#[test]
fn a_key_without_requests_leaves_the_list_while_others_are_busy() {
    let mut proxy = Proxy::new(LOW);
    let mut rng = fastrand::Rng::with_seed(1);
    let _ = proxy.run_window(|| rng.usize(..20));
    assert!(proxy.top_50().iter().any(|rate| key_of(&rate.key) == 0));
    for _ in 0..2 {
        let _ = proxy.run_window(|| rng.usize(1..20));
    }
    let found = proxy.top_50();
    assert_eq!(found.len(), 19);
    assert!(found.iter().all(|rate| key_of(&rate.key) != 0));
}

/// 50 keys with 0.05 % of the requests each. All other keys have one request.
#[test]
fn finds_hot_keys_in_a_flood_of_cold_ones() {
    let mut sketch = Sketch::new(HOT_KEYS);
    let mut exact = [0; 50];
    let mut rng = fastrand::Rng::with_seed(1);
    for request in 0..400_000 {
        let hot = rng.usize(..2000);
        if let Some(count) = exact.get_mut(hot) {
            *count += 1;
        }
        let key = name(if hot < 50 { hot } else { 50 + request });
        sketch.record(&key, HIT, 1);
    }
    let found = sketch.take();
    assert_eq!(found.len(), 512);
    for hot in &found[..50] {
        let exact = exact[key_of(&hot.key)];
        assert!((exact * 9 / 10..=exact).contains(&hot.requests()), "{exact}: {hot:?}");
    }
}

/// The same with ten million requests, of which few are counted.
#[test]
fn finds_hot_keys_in_a_sample_of_a_flood() {
    let mut proxy = Proxy::new((1, 1_000_000));
    let (mut rng, mut cold) = (fastrand::Rng::with_seed(1), KEYS);
    let exact = proxy.run_window(|| {
        cold += 1;
        Some(rng.usize(..2000)).filter(|hot| *hot < 50).unwrap_or(cold)
    });
    let found = proxy.top_50();
    assert_eq!(found.iter().filter(|rate| key_of(&rate.key) < 50).count(), 50);
    let error = rate_error(&exact, &found);
    assert!(error < 0.1, "{error}");
}
