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
INSERT INTO public.quorate_elections VALUES ('released', 1886448815260565, NULL, NULL, 0, NULL, NULL, NULL, NULL, -7006218585077060331, '2027-01-04 10:16:24.376522+00');
INSERT INTO public.quorate_elections VALUES ('held', 1886448818625445, 'old', -4835256115406979357, 3000, 'é:80', '2027-01-04 10:16:27.538+00', NULL, NULL, -2355982630426229403, '2027-01-04 10:16:27.555882+00');
INSERT INTO public.quorate_elections VALUES ('revoked', 1886448821962014, 'old', 1921919452787311076, 3000, 'é:80', '2027-01-04 10:16:30.72+00', 'anonymous', 'maintenance', -1558979293728851212, '2027-01-04 10:16:30.962659+00');
ALTER TABLE ONLY public.quorate_elections
    ADD CONSTRAINT quorate_elections_pkey PRIMARY KEY (election);
