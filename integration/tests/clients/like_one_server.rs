//! What libraries expect of one server also holds for two.

use integration::groups::Group;
use integration::raw_client::encode;
use integration::{KeywayProxy, TwoGroups};

#[test]
fn a_script_of_eval_is_known_on_every_server() {
    let groups = TwoGroups::with(KeywayProxy::options());
    let (mut client, [one, two]) = (groups.client(), Group::BOTH.map(|group| group.key("key")));
    let evalsha = encode(&["EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "1", &two]);
    let transaction = [encode(&["MULTI"]), evalsha.clone(), encode(&["EXEC"])].concat();
    for (requests, count) in [(&evalsha, 1), (&transaction, 3)] {
        client.send([&encode(&["EVAL", "return 1", "1", &one])[..], requests].concat());
        assert!(client.read_replies(1 + count).ends_with(b"\n:1\r\n"));
        assert_eq!(client.text(&["SCRIPT", "FLUSH"]), "+OK\r\n");
        client.send(&evalsha);
        assert!(client.read_reply().starts_with(b"-NOSCRIPT"));
    }
}

#[test]
fn a_transaction_does_not_overtake_one_for_another_server() {
    let mut groups = TwoGroups::with(KeywayProxy::options().workers(1));
    let (mut client, mut other, keys) =
        (groups.client(), groups.client(), Group::BOTH.map(|group| group.key("key")));
    let both = keys
        .each_ref()
        .map(|key| [encode(&["MULTI"]), encode(&["INCR", key]), encode(&["EXEC"])].concat())
        .concat();
    // The first ones find out whether transactions can share the connections.
    for _ in 0..20 {
        client.send(&both);
        client.read_replies(6);
    }
    groups.one.freeze();
    client.send(&both);
    client.read_replies(2);
    assert_eq!(other.text(&["GET", &keys[1]]), "$2\r\n20\r\n");
    groups.one.thaw();
    assert!(client.read_replies(4).ends_with(b":21\r\n"));
}
