//! The parts of a login's messages that are read without the library.

use crate::error::GssError;

/// Longest message that the library gets. Active Directory's tickets stay below it.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// 1.2.840.113554.1.2.2, without tag and length.
pub(crate) const KERBEROS_OID: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The offer and the choice of no security layer, with a buffer size of 0 (RFC 4752, section 3.3).
pub(crate) const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

const TOKEN_TAG: u8 = 0x60;
const OID_HEADER: &[u8] = &[0x06, KERBEROS_OID.len() as u8];
/// KRB_AP_REQ (RFC 4121, section 4.1).
const TICKET_ID: &[u8] = &[1, 0];

/// Checks the frame of a client's first message (RFC 2743, section 3.1).
///
/// # Errors
/// [`GssError::NotKerberos`] unless it is one whole request of Kerberos 5.
pub fn check_first(message: &[u8]) -> Result<(), GssError> {
    let request = contents(message)
        .and_then(|rest| rest.strip_prefix(OID_HEADER))
        .and_then(|rest| rest.strip_prefix(KERBEROS_OID))
        .and_then(|rest| rest.strip_prefix(TICKET_ID));
    match request {
        Some(_) if message.len() <= MESSAGE_BYTES_MAX => Ok(()),
        _ => Err(GssError::NotKerberos),
    }
}

/// What follows the tag and the length, if that length is right.
fn contents(message: &[u8]) -> Option<&[u8]> {
    let has_length = |rest: &&[u8], length: u16| rest.len() == usize::from(length);
    match message {
        [TOKEN_TAG, length @ ..=0x7f, rest @ ..] | [TOKEN_TAG, 0x81, length, rest @ ..] => {
            Some(rest).filter(|rest| has_length(rest, u16::from(*length)))
        }
        [TOKEN_TAG, 0x82, high, low, rest @ ..] => {
            Some(rest).filter(|rest| has_length(rest, u16::from_be_bytes([*high, *low])))
        }
        _ => None,
    }
}

/// Checks a broker's offer of security layers, which are bits of its first byte.
///
/// # Errors
/// [`GssError::SecurityLayer`], [`GssError::Malformed`].
pub fn check_offer(offer: &[u8]) -> Result<(), GssError> {
    match offer {
        [layers, _, _, _] if layers & NO_LAYER[0] != 0 => Ok(()),
        [_, _, _, _] => Err(GssError::SecurityLayer),
        _ => Err(GssError::Malformed),
    }
}

/// Checks a client's choice. It may end with a user to act as, which Kafka ignores too: clients
/// put names of various forms there.
///
/// # Errors
/// [`GssError::SecurityLayer`], [`GssError::Malformed`].
pub fn check_choice(choice: &[u8]) -> Result<(), GssError> {
    match choice {
        [layer, _, _, _, ..] if *layer == NO_LAYER[0] => Ok(()),
        [_, _, _, _, ..] => Err(GssError::SecurityLayer),
        _ => Err(GssError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(header: &[u8], oid: &[u8], id: &[u8], request_bytes: usize) -> Vec<u8> {
        [header, &[0x06, oid.len() as u8], oid, id, &vec![0; request_bytes]].concat()
    }

    #[test]
    fn only_a_whole_request_of_kerberos_reaches_the_library() {
        let spnego = b"\x2b\x06\x01\x05\x05\x02";
        let user_to_user = [KERBEROS_OID, &[3]].concat();
        for (message, is_passed_on) in [
            (first(&[0x60, 20], KERBEROS_OID, TICKET_ID, 7), true),
            (first(&[0x60, 0x81, 200], KERBEROS_OID, TICKET_ID, 187), true),
            (first(&[0x60, 0x82, 2, 13], KERBEROS_OID, TICKET_ID, 512), true),
            (first(&[0x60, 0x82, 255, 255], KERBEROS_OID, TICKET_ID, 65_522), false),
            (first(&[0x60, 20], KERBEROS_OID, TICKET_ID, 6), false),
            (first(&[0x60, 20], KERBEROS_OID, TICKET_ID, 8), false),
            (first(&[0x60, 0x80], KERBEROS_OID, TICKET_ID, 115), false),
            (first(&[0x6e, 20], KERBEROS_OID, TICKET_ID, 7), false),
            (first(&[0x60, 20], KERBEROS_OID, &[2, 0], 7), false),
            (first(&[0x60, 20], spnego, TICKET_ID, 10), false),
            (first(&[0x60, 20], &user_to_user, TICKET_ID, 6), false),
            (b"NTLMSSP\0".to_vec(), false),
            (Vec::new(), false),
        ] {
            let start = &message[..message.len().min(20)];
            assert_eq!(check_first(&message).is_ok(), is_passed_on, "{start:x?}");
        }
    }

    #[test]
    fn both_sides_agree_only_on_no_security_layer() {
        for (message, is_good_offer, is_good_choice) in [
            (&NO_LAYER[..], true, true),
            (&[1, 1, 0, 0], true, true),
            (&[7, 1, 0, 0], true, false),
            (&[6, 1, 0, 0], false, false),
            (&[0, 0, 0, 0], false, false),
            (b"\x01\0\0\0admin", false, true),
            (&[1, 0, 0], false, false),
        ] {
            assert_eq!(check_offer(message).is_ok(), is_good_offer, "{message:?}");
            assert_eq!(check_choice(message).is_ok(), is_good_choice, "{message:?}");
        }
    }
}
