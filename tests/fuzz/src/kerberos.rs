//! What is read of a Kerberos login without the system's library: the frames of its messages, and
//! principals with the rules that name their users.

use millrace_cluster::access::principal::KerberosRules;
use millrace_gssapi::messages;

/// A message; or rules, a zero and a principal.
pub(crate) fn run(data: &[u8]) {
    if messages::check_first(data).is_ok() {
        assert!(
            messages::check_first(&data[..data.len() - 1]).is_err(),
            "a part is no request"
        );
    }
    _ = messages::check_offer(data);
    _ = messages::check_choice(data);
    let text = String::from_utf8_lossy(data);
    let (rules, principal) = text.split_once('\0').unwrap_or((&text, "é/b@A.COM"));
    if let Ok(rules) = KerberosRules::parse(rules.split(','))
        && let Ok(user) = rules.user(principal, "A.COM")
    {
        assert!(!user.is_empty() && !user.contains(['/', '@']), "{user}");
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let all: [&[u8]; 4] = [
        b"\x60\x0f\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00\x6e\x00",
        b"\x01\0\0\0alice",
        b"RULE:[2:$1@$0](etl@.*)s/(.*)@.*/$1-job/g/L,DEFAULT\0etl/host@A.COM",
        b"RULE:[1:$1]/U\0alice@B.COM",
    ];
    all.map(<[u8]>::to_vec).into()
}
