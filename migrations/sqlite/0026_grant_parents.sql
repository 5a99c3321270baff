-- parent_account, parent_token: the account and the API token that created the row; NULL for the command line. They have
-- no foreign keys, because the revocation policy decides what happens to the row.
-- is_disabled: 1 if the parent's access has ended.
ALTER TABLE api_tokens ADD COLUMN parent_token text;

ALTER TABLE invitations ADD COLUMN parent_account bigint;
ALTER TABLE invitations ADD COLUMN parent_token text;
CREATE INDEX invitations_by_parent ON invitations (parent_account);

ALTER TABLE integrations ADD COLUMN parent_account bigint;
ALTER TABLE integrations ADD COLUMN parent_token text;
ALTER TABLE integrations ADD COLUMN is_disabled bigint NOT NULL DEFAULT 0;

ALTER TABLE room_webhooks ADD COLUMN parent_account bigint;
ALTER TABLE room_webhooks ADD COLUMN parent_token text;
ALTER TABLE room_webhooks ADD COLUMN is_disabled bigint NOT NULL DEFAULT 0;
CREATE INDEX room_webhooks_by_parent ON room_webhooks (parent_account);

-- Backfill
-- Earlier versions recorded the creator only as text: "JID", "token NAME of JID" or "local:USER".
UPDATE invitations SET parent_account = (
    SELECT a.id FROM administrators d JOIN accounts a ON a.id = d.account_id JOIN hosts h ON h.id = a.host_id
    WHERE ' ' || a.localpart || '@' || h.domain = SUBSTR(' ' || invitations.made_by, -(LENGTH(a.localpart) + LENGTH(h.domain) + 2))
), parent_token = (
    SELECT t.name FROM api_tokens t JOIN accounts a ON a.id = t.account_id JOIN hosts h ON h.id = a.host_id
    WHERE invitations.made_by = 'token ' || t.name || ' of ' || a.localpart || '@' || h.domain
);

UPDATE integrations SET parent_account = (
    SELECT a.id FROM administrators d JOIN accounts a ON a.id = d.account_id JOIN hosts h ON h.id = a.host_id
    WHERE ' ' || a.localpart || '@' || h.domain = SUBSTR(' ' || (
        SELECT l.actor FROM audit_log l WHERE l.action = integrations.kind || '.set' AND l.target = integrations.name
        AND l.outcome = 'done' ORDER BY l.id DESC LIMIT 1
    ), -(LENGTH(a.localpart) + LENGTH(h.domain) + 2))
) WHERE kind IN ('webhook', 'hook');

UPDATE room_webhooks SET parent_account = (
    SELECT a.id FROM administrators d JOIN accounts a ON a.id = d.account_id JOIN hosts h ON h.id = a.host_id
    WHERE ' ' || a.localpart || '@' || h.domain = SUBSTR(' ' || (
        SELECT l.actor FROM audit_log l WHERE l.action = 'room.webhook.add' AND l.value_after = room_webhooks.name
        AND l.done_at <= room_webhooks.created_at
        AND l.outcome = 'done' ORDER BY l.id DESC LIMIT 1
    ), -(LENGTH(a.localpart) + LENGTH(h.domain) + 2))
);

-- Apply the policy to administrators who have already lost their access. Hooks stay, so that the upgrade blocks no login.
DELETE FROM invitations WHERE purpose = 'password' AND made_by NOT LIKE 'local:%'
    AND (parent_account IS NULL OR (made_by LIKE 'token %' AND parent_token IS NULL));
DELETE FROM invitations WHERE purpose = 'password' AND parent_account IS NOT NULL AND NOT EXISTS (
    SELECT 1 FROM administrators d WHERE d.account_id = invitations.parent_account AND (d.role = 'owner'
    OR (d.host_id = invitations.host_id AND invitations.account_id NOT IN (SELECT o.account_id FROM administrators o)))
);
DELETE FROM invitations WHERE parent_account IN (
    SELECT id FROM accounts WHERE left_source_at IS NOT NULL OR (locked = 1 AND locked_until IS NULL)
);
UPDATE integrations SET is_disabled = 1 WHERE kind = 'webhook' AND parent_account IN (
    SELECT id FROM accounts WHERE left_source_at IS NOT NULL OR (locked = 1 AND locked_until IS NULL)
);
UPDATE room_webhooks SET is_disabled = 1 WHERE parent_account IN (
    SELECT id FROM accounts WHERE left_source_at IS NOT NULL OR (locked = 1 AND locked_until IS NULL)
);
DELETE FROM api_tokens WHERE account_id IN (SELECT id FROM accounts WHERE left_source_at IS NOT NULL);
-- If no other owner remains, those with a stable ID keep the role. The derived table avoids MySQL error 1093.
DELETE FROM administrators WHERE account_id IN (SELECT id FROM accounts WHERE left_source_at IS NOT NULL) AND (
    role <> 'owner'
    OR account_id NOT IN (SELECT id FROM accounts WHERE source_data LIKE '%"subjects":{"%')
    OR 0 < (SELECT remaining.owners FROM (
        SELECT COUNT(*) AS owners FROM administrators d JOIN accounts a ON a.id = d.account_id
        WHERE d.role = 'owner' AND a.left_source_at IS NULL
    ) remaining)
);
