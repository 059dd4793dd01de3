//! The threads that run actors.
//!
//! actix starts an actor that has never run when it drops it. If that happens while a thread ends, for example after an
//! error at the start, the timers of the actor need the runtime. So a thread stays in its runtime until its tasks are dropped.

use actix_rt::{Arbiter, System};
use tokio::runtime::Builder;

/// Runs a future in a new actix system on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let system = System::new();
    let runtime = system.runtime().tokio_runtime().handle().clone();
    let _entered = runtime.enter();
    let result = system.block_on(future);
    drop(system);
    result
}

/// Starts a thread in the current system.
pub(crate) fn arbiter() -> std::io::Result<Arbiter> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    Ok(Arbiter::with_tokio_rt(move || {
        // The thread must stay in its runtime until it ends (see the top of this file). No variable
        // here lives that long, so the guard is never dropped.
        std::mem::forget(runtime.enter());
        runtime
    }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actix::{Actor, AsyncContext as _, Context};

    use super::*;

    struct Ticking;

    impl Actor for Ticking {
        type Context = Context<Self>;

        fn started(&mut self, ctx: &mut Self::Context) {
            ctx.run_interval(Duration::from_secs(1), |_, _| {});
        }
    }

    #[test]
    fn a_system_ends_with_an_actor_that_has_never_run() {
        let addr = block_on(async { Ticking.start() });
        assert!(!addr.connected());
    }
}
