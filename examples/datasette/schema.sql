-- Rows are arrays, so the pointers in fanouts.json depend on the order of these columns.
create table items (id integer primary key, name text, price real, added text, color text, text text);
