SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.quorate_elections (
    election text NOT NULL COLLATE pg_catalog."C",
    token bigint NOT NULL,
    holder text,
    process bigint,
    ttl_ms integer NOT NULL,
    metadata text,
    since timestamp with time zone,
    revoked_by text,
    revoked_reason text,
    version bigint NOT NULL,
    renewed_at timestamp with time zone DEFAULT now() NOT NULL
);
INSERT INTO public.quorate_elections VALUES ('released', 1886976831822757, NULL, NULL, 0, NULL, NULL, NULL, NULL, -667505267598616368, '2027-01-10 06:09:00.264185+00');
INSERT INTO public.quorate_elections VALUES ('held', 1886976835242164, 'old', -7966011704720024103, 3000, 'é:80', '2027-01-10 06:09:03.424+00', NULL, NULL, -6911724471330341494, '2027-01-10 06:09:03.437612+00');
INSERT INTO public.quorate_elections VALUES ('revoked', 1886976838667862, 'old', -1050186111825711378, 3000, 'é:80', '2027-01-10 06:09:06.691+00', 'anonymous', 'maintenance', -3034886775100906524, '2027-01-10 06:09:06.836984+00');
ALTER TABLE ONLY public.quorate_elections
    ADD CONSTRAINT quorate_elections_pkey PRIMARY KEY (election);
