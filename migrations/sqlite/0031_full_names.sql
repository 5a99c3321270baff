-- full_name: the vCard's FN as written. Both columns are NULL until a job has read the vCard of an existing row.
ALTER TABLE vcard_names ADD COLUMN full_name text;
ALTER TABLE vcard_names ADD COLUMN full_name_folded text;
CREATE INDEX vcard_names_by_full_name ON vcard_names (full_name_folded);
