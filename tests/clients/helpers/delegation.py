"""Requests for delegation tokens, and logins with them."""

import base64
import hashlib
import hmac

from group_requests import APIS, GroupClient
from kafka.protocol.metadata import MetadataRequest
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest
from transaction_requests import ERRORS, OK


class User(GroupClient):
    def request(self, api, version, **fields):
        return ERRORS[self.ask_any(APIS[f"{api}DelegationToken"], version, **fields).ErrorCode]

    def create_token(self, owner=None, renewers=(), lifetime_ms=-1, kind="User"):
        """The token, or an error."""
        renewers = [{"PrincipalType": kind, "PrincipalName": name} for name in renewers]
        error = self.request("Create", 3, OwnerPrincipalType=owner and kind, OwnerPrincipalName=owner, Renewers=renewers,
                             MaxLifetimeMs=lifetime_ms)
        return self.response if error == OK else error

    def tokens(self, **fields):
        """The HMAC of each token that the user sees, by its id."""
        assert self.request("Describe", 3, **fields) == OK
        return {token.TokenId: token.Hmac for token in self.response.Tokens}

    def expire(self, token, period_ms=-1):
        return self.request("Expire", 2, Hmac=token.Hmac, ExpiryTimePeriodMs=period_ms)

    def renew(self, token, period_ms=-1):
        return self.request("Renew", 2, Hmac=token.Hmac, RenewPeriodMs=period_ms)


def log_in(port, name, password, extension=",tokenauth=true"):
    """A client with one connection, on which it has tried to log in by SCRAM. `failure` is the broker's message."""
    user = User(f"127.0.0.1:{port}")
    user.ask(port, SaslHandshakeRequest, 1, mechanism="SCRAM-SHA-256")
    first = f"n={name},r=nonce{extension}"
    told = user.ask(port, SaslAuthenticateRequest, 1, auth_bytes=f"n,,{first}".encode())
    if told.error_code == 0:
        challenge = bytes(told.auth_bytes).decode()
        nonce, salt, iterations = (part[2:] for part in challenge.split(","))
        salted = hashlib.pbkdf2_hmac("sha256", base64.b64encode(password), base64.b64decode(salt), int(iterations))
        key, last = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={nonce}"
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{last}".encode(), "sha256")
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature))).decode()
        told = user.ask(port, SaslAuthenticateRequest, 1, auth_bytes=f"{last},p={proof}".encode())
    user.failure, user.lifetime_ms = told.error_message, told.session_lifetime_ms
    user.error = ERRORS[told.error_code]
    user.may_see = lambda topic: ERRORS[user.ask(port, MetadataRequest, 9, topics=[{"name": topic}]).topics[0].error_code]
    return user
