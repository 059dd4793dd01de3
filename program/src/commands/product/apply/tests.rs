//! Executes plans on a model of the rings that `keyway setup` writes.

use admin_api::SlotSet;
use admin_api::product::{GroupReport, ProductReport, ServerReport};
use routing::{SLOTS, SlotId};

use super::plan::{Change, Plan, Wanted};

fn ring(machines: &[usize], replicas: usize) -> Vec<Vec<String>> {
    let group = |first| {
        let hosts = machines.iter().cycle().skip(first);
        hosts.zip(6381..=6381 + replicas).map(|(host, port)| format!("m{host}:{port}")).collect()
    };
    (0..machines.len()).map(group).collect()
}

fn server(addr: &str) -> ServerReport {
    ServerReport { addr: addr.to_owned(), ..ServerReport::default() }
}

fn assign(report: &mut ProductReport, owner: impl Fn(&SlotId) -> u16) {
    for group in &mut report.groups {
        group.slots = SlotSet::of(SlotId::all().filter(|slot| owner(slot) == group.id).collect());
    }
}

fn product(lists: &[Vec<String>]) -> ProductReport {
    let group = |(list, id): (&Vec<String>, u16)| GroupReport {
        id,
        servers: list.iter().map(|addr| server(addr)).collect(),
        ..GroupReport::default()
    };
    let groups = lists.iter().zip(0..).map(group).collect();
    let mut report = ProductReport { groups, ..ProductReport::default() };
    assign(&mut report, |slot| u16::try_from(slot.index() * lists.len() / SLOTS).unwrap());
    report
}

fn servers(report: &mut ProductReport, id: u16) -> &mut Vec<ServerReport> {
    &mut report.groups.iter_mut().find(|group| group.id == id).unwrap().servers
}

fn execute(report: &mut ProductReport, plan: &Plan<'_>) {
    match &plan.changes[0] {
        Change::AddReplica(id, addr) => servers(report, *id).push(server(addr)),
        Change::RemoveServer(id, addr) => servers(report, *id).retain(|one| one.addr != *addr),
        Change::MoveReplica(from, addr, mate) => {
            assert_ne!(servers(report, *from)[0].addr, *addr);
            servers(report, *from).retain(|one| one.addr != *addr);
            let to = report.group_of(mate).unwrap().id;
            servers(report, to).push(server(addr));
        }
        Change::Promote(id, addr) => {
            let place = servers(report, *id).iter().position(|one| one.addr == *addr).unwrap();
            servers(report, *id).swap(0, place);
        }
        Change::Spread(_) => {
            let moves = plan.moves(report);
            for target in moves.values() {
                assert!(servers(report, *target).iter().all(|one| one.error.is_none()), "it waits");
            }
            let before = report.clone();
            let old = |slot: &SlotId| {
                before.groups.iter().find(|group| group.slots.contains(*slot)).unwrap().id
            };
            assign(report, |slot| moves.get(&slot.number()).copied().unwrap_or_else(|| old(slot)));
        }
        Change::RemoveGroup(id) => report.groups.retain(|group| group.id != *id),
        other => panic!("{other}"),
    }
}

fn lose_machine(report: &mut ProductReport, machine: usize) {
    let prefix = format!("m{machine}:");
    for group in &mut report.groups {
        for server in group.servers.iter_mut().filter(|server| server.addr.starts_with(&prefix)) {
            server.error = Some("no answer".to_owned());
        }
        // The failover.
        group.servers.sort_by_key(|server| server.error.is_some());
    }
}

fn check_removal(count: usize, replicas: usize, old: usize, is_lost: bool) {
    let mut machines: Vec<usize> = (0..count).collect();
    let mut report = product(&ring(&machines, replicas));
    if is_lost {
        lose_machine(&mut report, old);
    }
    machines.remove(old);
    let lists = ring(&machines, replicas);
    let groups = lists.iter().map(|list| list.iter().map(|addr| addr.parse().unwrap()).collect());
    let wanted = Wanted { groups: groups.collect(), within: None, has_primaries: true };
    for _ in 0..100 {
        let plan = Plan::of(&report, &wanted).unwrap();
        if plan.changes.is_empty() {
            break;
        }
        execute(&mut report, &plan);
        assert!(is_lost || report.groups.iter().all(|group| group.servers.len() > 1));
    }
    assert_eq!(report.groups.len(), lists.len());
    for list in lists {
        let group = report.group_of(&list[0]).unwrap();
        assert_eq!((&group.servers[0].addr, group.servers.len()), (&list[0], list.len()));
        assert!(list.iter().all(|addr| report.group_of(addr).unwrap().id == group.id));
    }
}

#[test]
fn any_machine_can_leave_a_ring_and_each_group_keeps_a_replica() {
    for count in 4..=7 {
        for replicas in 1..=(count - 2).min(4) {
            for old in 0..count {
                check_removal(count, replicas, old, false);
                check_removal(count, replicas, old, true);
            }
        }
    }
}
