-- full_name: the vCard's FN as written. Both columns are NULL until a job has read the vCard of an existing row.
SET @add_full_name = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE vcard_names ADD COLUMN full_name varbinary(255), ADD COLUMN full_name_folded varbinary(255), ',
        'ADD KEY vcard_names_by_full_name (full_name_folded)'
    ), 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'vcard_names' AND column_name = 'full_name'
);
PREPARE add_full_name FROM @add_full_name;
EXECUTE add_full_name;
DEALLOCATE PREPARE add_full_name;
