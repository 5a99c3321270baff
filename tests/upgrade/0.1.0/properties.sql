-- Rows in the format of 0.1.0 that its saved databases lack: a node override, and a backend with an encrypted secret.
INSERT INTO properties (scope, name, value, is_sealed) VALUES
('chat1', 'sm.sleep_secs', '7200', 0),
('', 'sources.list', '[{"host":"capulet.example","name":"http","kind":"http","settings":{"cut_domains":"corp.example","token":"","url":"http://127.0.0.1:9/"}}]', 0),
('', 'sources.secrets', 'AXWtFIxGSFVlObRPvpFq1Pr8zPGHxJjrn/pb/6bW8+1L4f6wkp2bdrxNDE22lyMTRI3U2gW6caNI8UpqWtUYHcQ8Z1vaKQ==', 1);
