/* A seal is a checksum that binds a map value to the key that it was written for. The kernel reuses an element for
 * another key without waiting for its readers (prealloc_lru_pop and htab_lru_map_update_elem, kernel/bpf/hashtab.c).
 * So a program that found its own connection may read another's value, or half of each; then the seal does not
 * match. The seal is a polynomial of the sealed words, evaluated at a random point, so that differences do not
 * cancel each other out. */

const volatile __u64 seal;

static __always_inline __u64 sealed(const struct key *flow, const void *what, __u32 size)
{
	const __u64 *words = (void *)flow, *more = what, place = seal;
	__u64 sum = 0;
	for (__u32 i = 0; i < sizeof(*flow) / sizeof(*words); i++)
		sum = (sum + words[i]) * place;
	for (__u32 i = 0; i < size / sizeof(*more); i++)
		sum = (sum + more[i]) * place;
	return sum;
}
