use super::*;

fn status() -> MembershipStatus {
    let log = Logger::root(slog::Discard, slog::o!());
    MembershipStatus::new(&Config::default(), Arc::default(), log)
}

fn slots(numbers: &[u16]) -> Vec<SlotId> {
    numbers.iter().filter_map(|number| SlotId::new(*number)).collect()
}

#[test]
fn slots_are_formatted_as_ranges() {
    assert_eq!(ranges(&slots(&[0, 1, 2, 7, 9, 10])), "0-2 7 9-10");
    assert_eq!(ranges(&slots(&[1023])), "1023");
    assert_eq!(ranges(&[]), "");
}

#[test]
fn slots_with_the_same_fault_share_one_alarm_until_they_are_repaired() {
    let status = status();
    let fault = |slot, fault| (slot, Some(fault));
    let found = slots(&[1, 2, 3]);
    status.set_faults(found.iter().map(|slot| fault(*slot, Fault::NoPrimary(1))));
    status.set_faults(slots(&[9]).into_iter().map(|slot| fault(slot, Fault::NoSlot)));
    let report = status.report();
    assert_eq!(report.alarm_count, 2);
    let texts: Vec<_> = report.alarms.iter().map(|alarm| alarm.text.as_str()).collect();
    assert!(texts.iter().any(|text| text.starts_with("slots 1-3: group 1 has no primary")));
    assert!(texts.iter().any(|text| text.starts_with("slots 9: no node")));
    assert_eq!(status.faulty(), slots(&[1, 2, 3, 9]));
    status.set_faults(slots(&[1, 2, 3, 9]).into_iter().map(|slot| (slot, None)));
    assert_eq!(status.report().alarm_count, 0);
}

#[test]
fn a_changed_alarm_keeps_its_time() {
    let status = status();
    status.raise_alarm(AlarmSubject::Session, "no session".to_owned());
    let since = status.report().alarms[0].since;
    status.raise_alarm(AlarmSubject::Session, "still no session".to_owned());
    let alarms = status.report().alarms;
    assert_eq!((alarms[0].text.as_str(), alarms[0].since), ("still no session", since));
    status.clear_alarm(AlarmSubject::Session);
    assert!(status.report().alarms.is_empty());
}

#[test]
fn alarms_beyond_the_limit_are_only_counted() {
    let status = status();
    let faults = SlotId::all().zip(0..).map(|(slot, group)| (slot, Some(Fault::NoGroup(group))));
    status.set_faults(faults);
    let report = status.report();
    assert_eq!((report.alarms.len(), report.alarm_count), (ALARMS_REPORTED_MAX, 1024));
}
