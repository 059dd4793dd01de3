//! The ports of proxies and dashboards that other machines can use without a password. Each process reports its own.

use admin_api::problems::ProblemKind;
use coordinator::codis3::Dashboard;

use crate::clients::observer::Observations;
use crate::problem::Problem;
use crate::product::Product;

/// One warning for each port.
pub(crate) fn warnings(
    product: &Product,
    dashboards: &[Dashboard],
    last: &Observations,
) -> Vec<Problem> {
    let warning = |text: String| Problem::new(ProblemKind::OpenPort, text).warning();
    let mut all = Vec::new();
    for proxy in product.proxies() {
        let report = last
            .proxies
            .get(&proxy.token)
            .and_then(|one| one.answer.as_ref().ok()?.registration.as_ref());
        for port in report.into_iter().flat_map(|report| &report.open_ports) {
            all.push(warning(format!("the proxy {}: {port}", proxy.admin_addr)));
        }
    }
    for one in dashboards.iter().filter(|one| !one.open_port.is_empty()) {
        let text = format!("the dashboard {}: {}", one.admin_addr, one.open_port);
        all.push(warning(text));
    }
    all
}
