//! The times, owners and limits of delegation tokens.

use millrace_cluster::{
    controller::{
        delegation::{self, DelegationError, TOKENS_MAX, TOKENS_OF_ONE_MAX, TokenLifetimes, TokenSecret, TokenSurvey},
        size,
    },
    metadata::{Image, delegation_token::DelegationToken, rows::DELEGATION_TOKEN},
};

fn token(requester: &str, wanted_ms: i64, now_ms: i64) -> DelegationToken {
    let mut token = DelegationToken::default();
    (token.owner, token.requester, token.renewers) = ("owner".into(), requester.into(), vec!["renewer".into()]);
    TokenLifetimes::new(700, 100).issue(token, wanted_ms, now_ms)
}

fn create(image: &Image, id: &str, token: &DelegationToken) -> Result<Image, DelegationError> {
    let survey = TokenSurvey::of(image, &token.requester, token.issued_ms);
    Ok(image.apply(&delegation::create(image, id, token, &survey)?))
}

#[test]
fn a_token_is_renewed_up_to_its_end_and_never_after_it_has_expired() {
    let times = [-1, 50, i64::MAX]
        .map(|wanted_ms| token("a", wanted_ms, 0))
        .map(|t| [t.expires_ms, t.ends_ms]);
    assert_eq!(times, [[100, 700], [50, 50], [100, 700]]);
    let image = create(&Image::default(), "id", &token("a", -1, 0)).expect("created");
    let set = |user, period_ms, now_ms| delegation::set_expiry(&image, "id", user, period_ms, now_ms);
    for user in ["owner", "a", "renewer"] {
        assert_eq!(set(user, 100, 99).expect("renewed").expires_ms, 199);
    }
    assert_eq!(set("owner", i64::MAX, 99).expect("renewed").expires_ms, 700);
    assert_eq!(set("other", -1, 0).expect_err("refused"), DelegationError::OtherOwner);
    assert_eq!(set("owner", 100, 100).expect_err("refused"), DelegationError::Expired);
    assert!(image.valid_token("id", 99).is_some() && image.valid_token("id", 100).is_none());
    let removed = image.apply(&[set("renewer", -1, 5).expect("expired").record]);
    assert_eq!(removed.valid_token("id", 0), None);
}

#[test]
fn only_the_right_secret_finds_a_token() {
    let image = create(&Image::default(), "what do ya want for nothing?", &token("a", -1, 0)).expect("created");
    let secret = TokenSecret::new("Jefe");
    let hmac = secret.hmac("what do ya want for nothing?");
    // Test case 2 of RFC 4231.
    assert_eq!(hmac[..8], 0x164b_7a7b_fcf8_19e2_u64.to_be_bytes());
    assert!(secret.find(&image, &hmac).is_some());
    assert_eq!(
        [
            secret.find(&image, &hmac[..63]),
            TokenSecret::new("other").find(&image, &hmac)
        ],
        [None, None]
    );
}

#[test]
fn limits_refuse_a_token_until_others_have_expired() {
    let stored = |n: usize| {
        DELEGATION_TOKEN
            .at(n.to_string())
            .set(token(&(n / TOKENS_OF_ONE_MAX).to_string(), -1, 0))
    };
    let full = Image::default().apply(&Vec::from_iter((0..TOKENS_MAX).map(stored)));
    assert_eq!(
        create(&full, "id", &token("0", -1, 99)).err(),
        Some(DelegationError::TooManyOfOne)
    );
    assert_eq!(
        create(&full, "id", &token("new", -1, 99)).err(),
        Some(DelegationError::TooMany)
    );
    assert!(
        create(&full, "id", &token("0", -1, 100))
            .expect("created")
            .token_count()
            < TOKENS_MAX
    );

    let long = token(&"x".repeat(1_024), -1, 0);
    assert!(matches!(
        create(&Image::default(), "id", &long),
        Err(DelegationError::LongNames { .. })
    ));
}

#[test]
fn one_change_removes_all_tokens_that_a_user_can_own() {
    // No id is longer than a UUID's text.
    let stored = |n: usize| DELEGATION_TOKEN.at(format!("{n:036}")).set(token("a", -1, 0));
    let records = Vec::from_iter((0..TOKENS_MAX).map(stored));
    assert!(size::check(&records[..=size::RECORDS_MAX]).is_err());
    let full = Image::default().apply(&records);
    let removals = delegation::revoke_all_of(&full, "owner");
    size::check(&removals).expect("they fit");
    assert_eq!(full.apply(&removals).token_count(), 0);
}
